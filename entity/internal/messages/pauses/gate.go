// Package pauses holds the work of paused kinds. The pauses are one record in the store (package pausetable), which
// each node reads once a second before it claims messages, and at once when another node has changed it.
package pauses

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/pausetable"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// Recheck is the delay after which held work asks again.
	Recheck = time.Second
	// catchUp is how long after a pause a timer may be due, and still wait for held messages. Each such timer costs a query.
	catchUp = time.Hour
	// queryTimeout limits the search for the held messages of one entity.
	queryTimeout = 2 * time.Second
	pageSize     = 256
	// refusalDetail marks the errors of Refusal.
	refusalDetail = "\xabmesh-paused" // a MessagePack string
)

// Gate answers from the pauses that a node has last read. Without a Store, nothing is paused.
type Gate struct{ Store *storeclient.Client }

func (g Gate) entry(kind string) (e pausetable.Entry, now time.Time) {
	if g.Store == nil {
		return e, now
	}
	if e = g.Store.Pauses().Of(kind); !e.Since.IsZero() {
		now = g.Store.ConfirmedWall()
	}
	return e, now
}

// Load reads the pauses if the node has not done so since its start.
func (g Gate) Load(ctx context.Context) error {
	if g.Store == nil || g.Store.Pauses() != nil {
		return nil
	}
	return g.Store.RefreshPauses(ctx)
}

// Holds reports whether a kind is paused.
func (g Gate) Holds(kind string) bool {
	e, now := g.entry(kind)
	return e.Active(now)
}

// HeldWithin reports whether a kind is paused, or was less than d ago.
func (g Gate) HeldWithin(kind string, d time.Duration) bool {
	e, now := g.entry(kind)
	endedRecently := !e.Until.IsZero() && now.Sub(e.Until) < d
	return e.Active(now) || endedRecently
}

// RefusesCalls reports whether a kind is paused together with its methods.
func (g Gate) RefusesCalls(kind string) bool {
	e, now := g.entry(kind)
	return e.Calls && e.Active(now)
}

// Total returns the length of all of a kind's pauses so far.
func (g Gate) Total(kind string) time.Duration {
	e, now := g.entry(kind)
	return e.Total(now)
}

// WasHeld reports whether a pause has delayed a pending message that was due at a store time.
func (g Gate) WasHeld(kind string, due time.Time) bool {
	e, _ := g.entry(kind)
	return !e.Until.IsZero() && due.Add(g.Store.Offset()).Before(e.Until.Add(Recheck))
}

// Restrict makes a claim skip the paused kinds.
func (g Gate) Restrict(r *store.ClaimRequest) {
	t := g.Store.Pauses()
	if t == nil {
		return
	}
	for kind := range t.Entries {
		r.KindLimits[kind] = r.KindLimit(kind)
	}
	for kind := range r.KindLimits {
		if g.Holds(kind) {
			r.KindLimits[kind] = 0
		}
	}
	if g.Holds(pausetable.All) {
		r.DefaultKindLimit = 0
	}
}

// HoldsTimer reports whether a timer or timeout, due at a store time, must wait: for the end of a pause, or for a held
// message that was due before it. An expiry also waits for earlier timers. If the store fails, it waits.
func (g Gate) HoldsTimer(ctx context.Context, target store.EntityID, due time.Time, isExpiry bool) bool {
	if g.Holds(target.Kind) {
		return true
	}
	if !g.WasHeld(target.Kind, due.Add(-catchUp)) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	query := store.MessageQuery{Status: store.Pending, Target: &target, Limit: pageSize}
	for {
		page, err := g.Store.Messages(ctx, query)
		for i := range page {
			m := &page[i]
			precedes := m.Due.Before(due) && (m.Timer == "" || isExpiry)
			if precedes && g.WasHeld(target.Kind, m.Due) {
				return true
			}
			query.After = m.Seq
		}
		if len(page) < pageSize {
			return err != nil
		}
	}
}

// Refusal returns the error of a call that the pause of a kind keeps from running.
func Refusal(kind string) *rpc.Error {
	err := rpc.Errorf(rpc.Unavailable, "%s is paused; try again after 'meshnode resume %s'", kind, kind).After(Recheck)
	err.Detail = []byte(refusalDetail)
	return err
}

// IsRefusal reports whether err comes from Refusal.
func IsRefusal(err error) bool {
	return rpc.CodeOf(err) == rpc.Unavailable && string(rpc.AsError(err).Detail) == refusalDetail
}
