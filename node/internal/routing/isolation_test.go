package routing

import "testing"

func TestUnreachableInboundNeedsRepeatedReports(t *testing.T) {
	var state inboundState
	for i, step := range []struct {
		links             []linkCheck
		yields, withdraws bool
	}{
		{links: []linkCheck{linkOutbound, linkOutbound}},
		{links: []linkCheck{linkSilent, linkUnconfirmed}},
		{links: []linkCheck{linkOutbound, linkBothWays}}, // one cut link
		{links: []linkCheck{linkOutbound, linkSilent}},
		{links: []linkCheck{linkUDPOnly, linkSilent}, yields: true},
		{links: []linkCheck{linkUDPOnly}, yields: true},
		{links: []linkCheck{linkUDPOnly}, yields: true},
		{links: []linkCheck{linkUDPOnly, linkUnconfirmed}, yields: true},
		{links: []linkCheck{linkUDPOnly}, yields: true, withdraws: true},
		{links: []linkCheck{linkOutbound}, yields: true}, // it can hand off again
		{links: nil}, // the last member
	} {
		if state = state.next(step.links); state.yieldsKeys() != step.yields || state.withdraws() != step.withdraws {
			t.Fatalf("check %d: %+v, want %+v", i, state, step)
		}
	}
}
