package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

func TestLargeAppendEndsTheGathering(t *testing.T) {
	appendOf := func(size int) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{Data: make([]byte, size)}}}
	}
	for size, want := range map[int]time.Duration{100: maxGather, maxGatherBytes: time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			p := &peer{appends: make(chan *raftpb.Message, 1), sendNow: make(chan struct{}, 1)}
			p.setUnneeded(true)
			time.AfterFunc(time.Millisecond, func() { p.enqueue(appendOf(size)) })

			start := time.Now()
			p.gather(t.Context(), appendOf(100))
			if got := time.Since(start); got != want {
				t.Errorf("with %d bytes behind it, an append waits for %v, want %v", size, got, want)
			}
		})
	}
}
