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
)

// Limits of dev --once.
const (
	onceKeys     = 1000
	onceParallel = 32
	oncePatience = 30 * time.Second
)

// onceReport is the result of dev --once.
type onceReport struct {
	Nodes       int               `json:"nodes"`
	Fingerprint string            `json:"fingerprint"`
	AgreedMS    int64             `json:"agreed_ms"` // from the start of the first process
	Keys        int               `json:"keys"`
	Mismatches  []mismatch        `json:"mismatches"`
	Takeovers   []mismatch        `json:"takeovers"` // keys whose owner did not answer, which the next owner served
	PerNode     map[string]int    `json:"per_node"`  // number of keys that each node answered
	Members     []node.MemberInfo `json:"members"`
}

// mismatch is a key that was not served by its owner.
type mismatch struct {
	Key      string `json:"key"`
	Entry    string `json:"entry"`              // the node through which the call was sent
	Owner    string `json:"owner"`              // according to mesh.Owner
	Answered string `json:"answered,omitempty"` // according to mesh.Echo
	Error    string `json:"error,omitempty"`
}

// devOnce waits until all nodes agree and their apps are healthy, then checks which nodes serve a
// sample of keys.
func (a *app) devOnce(ctx context.Context, w *watcher, began time.Time) error {
	s, fingerprint, err := w.await(ctx, oncePatience)
	if err != nil {
		return err
	}
	if s.app != nil {
		return a.failOnce(s.app)
	}
	r := &onceReport{
		Nodes: len(s.procs), Fingerprint: fingerprint, AgreedMS: time.Since(began).Milliseconds(),
		Keys: onceKeys, Mismatches: []mismatch{}, Takeovers: []mismatch{}, PerNode: make(map[string]int), Members: s.members,
	}
	if err := r.check(ctx, w); err != nil {
		return err
	}
	if a.json() {
		err = a.printJSON(r)
	} else {
		err = a.printLines(r.lines()...)
	}
	if err == nil && len(r.Mismatches) > 0 {
		return failf(rpc.Internal, "%d of %d keys did not land on their owner", len(r.Mismatches), r.Keys)
	}
	return err
}

// check asks every node for the owners of the sample, then sends each key through one of the nodes,
// in turn.
func (r *onceReport) check(ctx context.Context, w *watcher) error {
	keys := make([]string, r.Keys)
	for i := range keys {
		keys[i] = fmt.Sprintf("key-%d", i+1)
	}
	owners := make([]string, len(keys))
	for i, c := range w.clients {
		reply, err := node.Owner.Call(ctx, c, &node.OwnerRequest{Keys: keys, N: 1})
		if err != nil {
			return fmt.Errorf("%s does not tell owners: %w", w.procs[i].name, err)
		}
		for k, o := range reply.Owners {
			owner := strings.Join(o.Owners, "") // one, or none if nobody can serve
			if i == 0 {
				owners[k] = owner
			} else if owners[k] != owner {
				r.Mismatches = append(r.Mismatches, mismatch{
					Key: keys[k], Entry: w.procs[i].name, Owner: owners[k],
					Error: fmt.Sprintf("%s says that %s owns it", w.procs[i].name, owner),
				})
			}
		}
	}
	r.send(ctx, w, keys, owners)
	return ctx.Err()
}

func (r *onceReport) send(ctx context.Context, w *watcher, keys, owners []string) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for worker := range onceParallel {
		wg.Go(func() {
			for k := worker; k < len(keys); k += onceParallel {
				entry := k % len(w.clients)
				by, err := echoKey(ctx, w.clients[entry], keys[k])
				mu.Lock()
				r.landed(mismatch{Key: keys[k], Entry: w.procs[entry].name, Owner: owners[k], Answered: by.node}, by.takeover, err)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
}

// landed counts one key. A takeover is not a mistake: both the node through which the call was sent
// and the one that answered found that the owner did not answer a probe in time.
func (r *onceReport) landed(m mismatch, takeover bool, err error) {
	switch {
	case err != nil:
		m.Error = report.OneLine(err.Error())
	case takeover:
		r.PerNode[m.Answered]++
		r.Takeovers = append(r.Takeovers, m)
		return
	case m.Answered == m.Owner:
		r.PerNode[m.Answered]++
		return
	}
	r.Mismatches = append(r.Mismatches, m)
}

// shownMismatches is how many mismatches the text output lists.
const shownMismatches = 10

func (r *onceReport) lines() []string {
	lines := []string{
		fmt.Sprintf("%s on table %s after %s", plural(r.Nodes, "process agrees", "processes agree"), r.Fingerprint,
			brief(time.Duration(r.AgreedMS)*time.Millisecond)),
		fmt.Sprintf("%s of %s keys reached their owner, each sent through one of %s",
			thousands(r.Keys-len(r.Mismatches)-len(r.Takeovers)), thousands(r.Keys), plural(r.Nodes, "node", "nodes")),
	}
	if len(r.Takeovers) > 0 {
		owners := make([]string, len(r.Takeovers))
		for i, m := range r.Takeovers {
			owners[i] = m.Owner
		}
		slices.Sort(owners)
		lines = append(lines, fmt.Sprintf("%s taken over by the next owner, because the owner gave no sign of life in time, as on a busy machine: of %s",
			plural(len(r.Takeovers), "key was", "keys were"), listed(slices.Compact(owners), shownNames)))
	}
	lines = append(lines, "")
	t := newTable("NAME", "ADDRESS", "STATE", ">SHARE", "", ">KEYS")
	for _, m := range r.Members {
		t.add(m.Name, m.Addr, m.State, percent(m.Share), bar(m.Share, barWidth), thousands(r.PerNode[m.Name]))
	}
	lines = append(lines, t.lines()...)
	for i, m := range r.Mismatches {
		if i == shownMismatches {
			lines = append(lines, fmt.Sprintf("and %d more", len(r.Mismatches)-i))
			break
		}
		lines = append(lines, fmt.Sprintf("%s by %s: owner %s, answered by %s %s", m.Key, m.Entry, m.Owner, dash(m.Answered), m.Error))
	}
	return lines
}
