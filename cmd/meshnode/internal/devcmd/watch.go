package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/report"
	"github.com/meshnode/meshnode/transport"
)

// watcher observes a cluster from outside, through each of its processes.
type watcher struct {
	procs   []*process
	clients []*node.Client // by process; nil: not connected yet
	tls     *transport.TLS // nil: no TLS
}

func newWatcher(procs []*process, security *transport.TLS) *watcher {
	return &watcher{tls: security, procs: procs, clients: make([]*node.Client, len(procs))}
}

func (w *watcher) close() {
	for _, c := range w.clients {
		if c != nil {
			c.Close()
		}
	}
}

// lookTimeout is the time limit for one request to one process.
const lookTimeout = time.Second

// sight is the state of the cluster at one moment.
type sight struct {
	procs   []procSight
	members []node.MemberInfo // according to the first process that is ready
	app     *appFailure       // nil: no app is unhealthy
}

// procSight is the state of one process.
type procSight struct {
	*process
	ended string // how it ended; empty: it is running
	ping  *node.PingReply
	err   error // why there is no ping
}

// look pings every process, and asks one of them for the members.
func (w *watcher) look(ctx context.Context) *sight {
	s := &sight{procs: make([]procSight, len(w.procs))}
	var wg sync.WaitGroup
	for i, p := range w.procs {
		s.procs[i] = procSight{process: p, ended: p.ending()}
		if s.procs[i].ended == "" {
			wg.Go(func() { s.procs[i].ping, s.procs[i].err = w.ask(ctx, i) })
		}
	}
	wg.Wait()
	s.members, s.app = w.members(ctx, s), s.appFailure()
	return s
}

func (w *watcher) ask(ctx context.Context, i int) (*node.PingReply, error) {
	if w.clients[i] == nil {
		ctx, cancel := context.WithTimeout(ctx, lookTimeout)
		defer cancel()
		c, err := node.Dial(ctx, w.procs[i].addr, node.ClientConfig{TLS: w.tls})
		if err != nil {
			return nil, err
		}
		w.clients[i] = c
	}
	return node.Ping.Call(ctx, w.clients[i], &node.PingRequest{}, rpc.Timeout(lookTimeout))
}

// members asks the first process that is ready for the members. If none is, it asks the first one
// that answers.
func (w *watcher) members(ctx context.Context, s *sight) []node.MemberInfo {
	from := slices.IndexFunc(s.procs, func(p procSight) bool { return p.ping != nil && p.ping.Ready })
	if from < 0 {
		from = slices.IndexFunc(s.procs, func(p procSight) bool { return p.ping != nil })
	}
	if from < 0 {
		return nil
	}
	reply, err := node.Members.Call(ctx, w.clients[from], &node.MembersRequest{}, rpc.Timeout(lookTimeout))
	if err != nil {
		return nil // the next look tries again
	}
	return reply.Members
}

// agreed returns the common fingerprint if all processes agree. They must all be ready, see each
// other, and have the same fingerprint and the same digest of members.
func (s *sight) agreed() (fingerprint string, ok bool) {
	for _, p := range s.procs {
		first := s.procs[0].ping
		switch {
		case p.ping == nil || !p.ping.Ready || p.ping.Members != len(s.procs) || p.ping.Owners != len(s.procs):
			return "", false
		case p.ping.Fingerprint != first.Fingerprint || p.ping.MembersDigest != first.MembersDigest:
			return "", false
		}
		fingerprint = p.ping.Fingerprint
	}
	return fingerprint, true
}

// common returns the most common fingerprint among the ready processes, how many have it, and how
// many are ready.
func (s *sight) common() (fingerprint string, have, ready int) {
	counts := make(map[string]int)
	for _, p := range s.procs {
		if p.ping == nil || !p.ping.Ready {
			continue
		}
		ready++
		f := p.ping.Fingerprint
		if counts[f]++; counts[f] > have || counts[f] == have && f < fingerprint {
			fingerprint, have = f, counts[f]
		}
	}
	return fingerprint, have, ready
}

// allEnded reports whether no process is left.
func (s *sight) allEnded() bool {
	return !slices.ContainsFunc(s.procs, func(p procSight) bool { return p.ended == "" })
}

// condition describes the state of a process in a few words.
func (p *procSight) condition() string {
	switch {
	case p.ended != "":
		return strings.TrimSuffix("ended, "+p.ended+": "+p.lastWords(), ": ")
	case p.ping == nil && p.err != nil:
		return "does not answer: " + report.OneLine(p.err.Error())
	case p.ping == nil:
		return "was not asked"
	case !p.ping.Ready:
		return fmt.Sprintf("is not ready: %s", p.ping.Why)
	}
	return fmt.Sprintf("is ready, sees %d members, has table %s", p.ping.Members, p.ping.Fingerprint)
}

// await waits until all processes agree and their apps are healthy, or an app has exited. The error
// says what differs. If the apps are the cause, it is nil and the sight has the failure.
func (w *watcher) await(ctx context.Context, patience time.Duration) (*sight, string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	ticker := time.NewTicker(awaitInterval)
	defer ticker.Stop()
	var unhealthy *sight // the latest sight, if only the apps were missing
	for {
		s := w.look(ctx)
		fingerprint, ok := s.agreed()
		if ok && s.members != nil && s.app == nil || s.app != nil && s.app.exited {
			return s, fingerprint, nil
		}
		if ok && s.app != nil {
			unhealthy = s
		} else if ctx.Err() == nil { // otherwise the timeout interrupted the pings
			unhealthy = nil
		}
		failed := slices.ContainsFunc(s.procs, func(p procSight) bool { return p.ended != "" })
		if ctx.Err() == nil && !failed {
			select {
			case <-ticker.C:
				continue
			case <-ctx.Done():
			}
		}
		if context.Cause(ctx) == context.Canceled {
			return s, "", ctx.Err()
		}
		if unhealthy != nil {
			return unhealthy, "", nil
		}
		return s, "", s.disagreement(patience, failed)
	}
}

const awaitInterval = 20 * time.Millisecond
