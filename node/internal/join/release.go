package join

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/transport/mux"
)

// minStragglerWait is the minimum time for which checkReleases waits for the other members after the first answer.
const minStragglerWait = 25 * time.Millisecond

// checkReleases fails if a neighbor answers that its release is too old to run beside this node. Only a joining node checks:
// otherwise one old node could stop all others.
//
// A crashed member must not delay a start, so the other members get only as much extra time as the first answer has taken. A
// later answer is only logged, because this node may hold state by then.
func (j *Joiner) checkReleases(ctx context.Context) error {
	if simulatesOldRelease := j.cfg.Hooks.NewestVersion() < clusterversion.Newest; simulatesOldRelease {
		return nil
	}
	type answer struct {
		supported int
		err       error
	}
	began := time.Now()
	// A member that announces a level runs 0.6 or later, and a connection to each would double the cost of a start.
	neighbors := slices.DeleteFunc(j.router.Cluster().Neighbors(), func(m member.Info) bool { return m.Level > member.BaseLevel })
	answers := make(chan answer, len(neighbors))
	for _, m := range neighbors {
		go func() {
			supported := j.askSupportedVersion(m)
			err := clusterversion.CheckMember(m.Name, supported)
			if err != nil {
				j.cfg.Log.Error().Err(err).Msg("a member's release is too old")
			}
			answers <- answer{supported, err}
		}()
	}
	var stragglerTimeout <-chan time.Time
	for range neighbors {
		select {
		case a := <-answers:
			if a.err != nil {
				return a.err
			}
			if stragglerTimeout == nil && a.supported != 0 {
				stragglerTimeout = time.After(max(time.Since(began), minStragglerWait))
			}
		case <-stragglerTimeout:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// askSupportedVersion returns the newest cluster version that a member supports, or 0 if it does not answer. It uses its own
// connection, so that a timeout has no effect on failure detection.
func (j *Joiner) askSupportedVersion(m member.Info) int {
	ctx, cancel := context.WithTimeout(j.ctx, 2*j.routedDialTimeout(m.Name))
	defer cancel()
	conn, err := j.router.Endpoint.Dial(ctx, m.Addr.String(), m.Name)
	if err != nil {
		return 0
	}
	defer conn.Close()
	reply, err := routing.CallWithoutRequest(ctx, conn, adminrpc.Ping.Name())
	if err != nil {
		return 0
	}
	defer reply.Release()
	ping, err := adminrpc.Ping.Spec().Reply().Decode(reply.Body)
	if reply.Code != mux.CodeOK || err != nil {
		return 0
	}
	return ping.(*adminrpc.PingReply).Supports
}
