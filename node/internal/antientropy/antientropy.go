// Package antientropy repairs the records that all members share: plans, rollouts and registers. A writer sends
// each change to all members at once. A few members also gossip a digest of their records. A node with a different
// digest exchanges records with those members.
package antientropy

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
)

// Replica is a node's copy of some records that all members share.
type Replica interface {
	// Digest identifies the records. It is 0 if there are none.
	Digest() uint64
	// ExchangeWith leaves this node and a peer with the newest records of both.
	ExchangeWith(ctx context.Context, peer string) error
}

// Syncer repairs the replicas of one node. It is safe for concurrent use.
type Syncer struct {
	router   *routing.Router
	log      zerolog.Logger
	replicas []Replica
	changed  chan struct{}
	fetchErr atomic.Pointer[error] // why Fetch is still waiting
}

// New returns a Syncer that does nothing until Sync or Fetch.
func New(router *routing.Router, log zerolog.Logger, replicas ...Replica) *Syncer {
	return &Syncer{router: router, log: log, replicas: replicas, changed: make(chan struct{}, 1)}
}

// Changed reports a change of a replica that has not changed the router's view.
func (s *Syncer) Changed() { pause.Wake(s.changed) }

func (s *Syncer) digest() (digest uint64) {
	for _, r := range s.replicas {
		digest ^= r.Digest()
	}
	return digest
}

func (s *Syncer) exchangeWith(ctx context.Context, peer string) error {
	for _, r := range s.replicas {
		if err := r.ExchangeWith(ctx, peer); err != nil {
			return err
		}
	}
	return nil
}

const (
	// announcers is how many members gossip the digest of their records. If all did, each change would cost
	// as much gossip as a restart of the whole cluster.
	announcers = 3
	// syncDelay is the shortest time between two exchanges.
	syncDelay = 250 * time.Millisecond
)

// compare reports whether this node is an announcer: one of the first joined members by name. If another
// member announces other records, it also returns the peer for the given attempt at an exchange. Every second
// attempt is at any member, in case this node cannot reach the announcers. With insist, there is a peer even if
// none differs.
func compare(v *routing.View, digest uint64, attempt int, insist bool) (announces bool, peer string) {
	var differing, joined []string
	if !insist && digest == 0 && !slices.ContainsFunc(v.Members.Members, func(m member.Info) bool { return m.Placement.Digest != 0 }) {
		return false, ""
	}
	rank := 0
	for _, m := range v.Members.Members {
		if m.State == membership.StateJoining {
			continue
		}
		if rank++; m.Name == v.Members.Self {
			announces = rank <= announcers
			continue
		}
		joined = append(joined, m.Name)
		if (rank <= announcers || m.Placement.Digest != 0) && m.Placement.Digest != digest {
			differing = append(differing, m.Name)
		}
	}
	switch {
	case len(joined) == 0 || len(differing) == 0 && !insist:
		return announces, ""
	case len(differing) == 0:
		return announces, joined[attempt%len(joined)]
	case attempt%2 == 0:
		return announces, differing[attempt/2%len(differing)]
	case len(joined) > announcers:
		joined = joined[announcers:]
	}
	next, _ := slices.BinarySearch(joined, v.Members.Self)
	return announces, joined[(next+attempt/2)%len(joined)]
}

// Sync exchanges records until ctx is done, whenever this node's differ from an announcer's. So the newest
// ones reach the announcers, and through them every member. While they agree, nothing is sent.
func (s *Syncer) Sync(ctx context.Context) {
	var announced uint64
	for attempt := 0; ctx.Err() == nil; {
		v := s.router.View()
		digest := s.digest()
		announces, peer := compare(v, digest, attempt, false)
		if !announces {
			digest = 0
		}
		if digest != announced {
			announced = digest
			_ = s.router.Cluster().UpdateMeta(func(m *member.Meta) { m.Placement.Digest = digest }) // fails only after a leave
		}
		if peer != "" {
			if err := s.exchangeWith(ctx, peer); err != nil {
				s.log.Debug().Str("member", peer).Err(err).Msg("failed to exchange plans, rollouts and registers")
			}
			pause.Sleep(ctx, backoff.Delay(attempt, syncDelay, 4*syncDelay))
			attempt++
			continue
		}
		attempt = 0
		select {
		case <-v.Changed:
		case <-s.changed:
		case <-ctx.Done():
		}
	}
}

// Fetch returns when a joining node has the records of a joined member, or there are none to get.
func (s *Syncer) Fetch(ctx context.Context) error {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		var err error
		if _, peer := compare(s.router.View(), s.digest(), attempt, attempt > 0); peer != "" { // the records outlive their announcers
			err = s.exchangeWith(ctx, peer)
		}
		if err == nil {
			s.fetchErr.Store(nil)
			return nil
		}
		s.fetchErr.Store(&err)
		pause.Sleep(ctx, syncDelay)
	}
	return ctx.Err()
}

// WhyWaiting returns why Fetch has not succeeded yet, or "".
func (s *Syncer) WhyWaiting() string {
	if err := s.fetchErr.Load(); err != nil {
		return fmt.Sprintf("it is fetching the cluster's plans, rollouts and registers: %v", *err)
	}
	return ""
}
