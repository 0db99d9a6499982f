package connlimit

import "testing"

type fakePool struct{ busy, idle int }

func (p *fakePool) Len() int { return p.busy + p.idle }

func (p *fakePool) EvictIdle() bool {
	if p.idle == 0 {
		return false
	}
	p.idle--
	return true
}

func TestBudgetHoldsWhenTheLargestPoolIsBusy(t *testing.T) {
	b, busy, flooded, small := NewBudget(256), &fakePool{busy: 140}, &fakePool{}, &fakePool{idle: 3}
	b.Add(small, busy, flooded)
	for range 400 {
		flooded.idle++
		b.Enforce()
	}
	if total := busy.Len() + flooded.Len() + small.Len(); total != b.Limit() || small.idle != 3 {
		t.Errorf("%d connections, %d in the small pool; want %d and 3", total, small.idle, b.Limit())
	}
}
