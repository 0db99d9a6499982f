package discovery

import (
	"errors"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// logRefusals logs the rejections among the errors of a round, once per seed and reason.
func (d *search) logRefusals(err error) {
	if seeds, ok := errors.AsType[seedErrors](err); ok && d.c.ctx.Err() == nil {
		for _, se := range seeds {
			d.logRefusal(se)
		}
	}
}

// logRetry logs why a round failed, with rate limiting. Call it only if another round follows.
func (d *search) logRetry(err error) {
	if d.c.ctx.Err() != nil || d.expectsAnswer() || !d.c.log.Allow("round", time.Now()) {
		return
	}
	if !d.hasLoggedRetry { // Nodes that start together find each other's ports closed at first.
		d.hasLoggedRetry = true
		d.c.log.Info().Err(d.c.explain(err)).Msg("waiting to join a " + d.c.targetKinds())
		return
	}
	d.c.log.Warn().Err(d.c.explain(err)).Int("round", d.failures+1).Msg("failed to join any " + d.c.targetKinds() + "; retrying")
}

func (c *Controller) targetKinds() string {
	switch {
	case len(c.join.known) == 0:
		return "seed"
	case !c.hasSeeds():
		return "known peer"
	}
	return "seed or known peer"
}

func (d *search) logRefusal(se *seedError) {
	text := se.err.Error()
	switch {
	case d.refusals[se.seed] == text:
		return
	case errors.Is(se.err, errIsolated):
		d.c.log.Error().Str("seed", se.seed).Err(se.err).Msg("not joining until this node reaches most members; retrying")
	case errors.Is(se.err, member.ErrUnreachable):
		d.c.log.Error().Str("seed", se.seed).Err(se.err).Msg("seed rejected this node: an advertised address is unreachable; retrying")
	case permanent(se.err):
		d.c.log.Error().Str("seed", se.seed).Err(se.err).Msg("seed rejected this node permanently")
	default:
		return
	}
	d.refusals[se.seed] = text
}
