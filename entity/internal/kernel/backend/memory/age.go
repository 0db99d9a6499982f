package memory

import (
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
)

// Age returns that of the call's entity. Its expiry timer is due at At, when the entity will have been idle for Delay.
// Without that timer, the age counts from the latest write, even one that has only set another timer.
func (b *Backend) Age(c *backend.Call) (age backend.Age) {
	b.view(c, func(e *entity) {
		if t := e.timers[backend.ExpiryTimer]; t != nil {
			age = backend.Age{Idle: t.Delay - t.At.Sub(b.Now()), Expire: t.Delay}
		} else {
			age.Idle = max(time.Since(e.written.time()), 0)
		}
	})
	return age
}

// expiresWithinLocked reports whether the entity's expiry timer is set for at most this expire.
func (e *entity) expiresWithinLocked(expire time.Duration) bool {
	t := e.timers[backend.ExpiryTimer]
	return t != nil && t.Delay <= expire
}
