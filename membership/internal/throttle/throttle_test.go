package throttle

import (
	"fmt"
	"testing"
	"time"
)

func TestThrottle(t *testing.T) {
	th := Throttle{Period: time.Second}
	now := time.Unix(100, 0)
	if !th.Allow("a", now) || th.Allow("a", now.Add(999*time.Millisecond)) || !th.Allow("b", now) || !th.Allow("a", now.Add(time.Second)) {
		t.Error("wrong answers")
	}
	for i := range 3 * maxKeys {
		th.Allow(fmt.Sprint(i), now)
	}
	if len(th.last) > maxKeys {
		t.Errorf("%d keys", len(th.last))
	}
}
