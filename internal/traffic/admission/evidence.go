package admission

import "time"

const (
	// Work counts as idle if it was for more than this part of its time.
	idleDivisor = 8
	// Work has bypassed the bottleneck if it takes less than this part of the typical time.
	bypassDivisor = 16
)

// evidence corrects two kinds of samples that would make a long queue look like spare capacity:
//
//   - Work that has waited for its entity. It has run later than it got its slot, or its deadline has cut it short.
//   - Work that has never reached the bottleneck, such as a cache hit or an invalid request.
type evidence struct {
	// typical is the moving average of the work that has finished in time.
	typical time.Duration
}

// weigh returns a sample as the controller should see it, or false if it says nothing.
func (e *evidence) weigh(s sample, target time.Duration) (_ sample, counts bool) {
	wasIdle := s.idle > (s.idle+s.took)/idleDivisor
	if wasIdle && s.expired {
		return s, false
	}
	bypassed := s.took < e.typical/bypassDivisor
	if !s.late {
		e.typical += (s.took - e.typical) / paceSamples
	}
	// While the handlers themselves are fast enough, a wait for an entity means a hot key, which must not limit the
	// others. Otherwise it is a part of the queue for their common bottleneck.
	if target > 0 && min(s.took, e.typical) > target {
		s.took += s.idle
	}
	return s, !bypassed
}
