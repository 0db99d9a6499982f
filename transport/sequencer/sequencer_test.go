package sequencer

import "testing"

// A one-way call that fails early must not let its successors overtake its predecessor.
func TestSequencerReleaseOutOfOrder(t *testing.T) {
	var s Sequencer
	first, second := s.Join("s", "k", true), s.Join("s", "k", true)
	call, third := s.Join("s", "k", false), s.Join("s", "k", true)
	if !first.Ready() || !s.Join("s", "other", false).Ready() || !s.Join("other", "k", false).Ready() {
		t.Error("a call without a predecessor waits")
	}
	if second.Release(); call.Ready() || third.Ready() {
		t.Error("a call has overtaken the first")
	}
	if first.Release(); !call.Ready() || !third.Ready() {
		t.Error("a call waits for released places")
	}
	third.Release()
	if third.Release(); s.Needed(false) || len(s.last) > 0 {
		t.Error("the key is not forgotten")
	}
}
