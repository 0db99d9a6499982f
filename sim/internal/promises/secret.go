package promises

import (
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/sim/internal/options"
)

// roundLength is how long each round of a rotation lasts. The processes begin a round up to roundSpread apart.
const (
	roundLength = 5 * time.Second
	roundSpread = time.Second
)

// secrets gives all processes their secrets. With options.RotatingSecret, one rotation follows another for the whole run.
type secrets struct {
	mode  string // see options.Set.Secret
	start time.Time
}

// secretHolder is a node or a client.
type secretHolder interface {
	SetSecret(secret string) error
	Done() <-chan struct{}
}

func (s secrets) presentRound() int { return int(time.Since(s.start) / roundLength) }

// in returns the value of Config.Secret in a round.
func (s secrets) in(round int) string {
	switch s.mode {
	case options.FixedSecret:
		return nthSecret(0)
	case options.RotatingSecret:
		old, next := nthSecret(round/3), nthSecret(round/3+1)
		return [...]string{old, old + " " + next, next + " " + old}[round%3]
	}
	return ""
}

// follow passes each later round to a holder that was created in the given one, until it is done. id is that of its process.
func (s secrets) follow(holder secretHolder, round, id int) {
	const steps = 7
	delay := roundSpread * time.Duration(id%steps) / steps
	for s.mode == options.RotatingSecret {
		round++
		select {
		case <-time.After(time.Until(s.start.Add(time.Duration(round)*roundLength + delay))):
		case <-holder.Done():
			return
		}
		if err := holder.SetSecret(s.in(round)); err != nil {
			panic(err) // It has had every round.
		}
	}
}

func nthSecret(n int) string {
	sum := sha256.Sum256(fmt.Append(nil, n))
	return membership.FormatKey(sum[:])
}
