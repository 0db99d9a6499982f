package shard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// idleAfter is how long no node may run a key successfully before that is reported. After a failure, a run must
	// last as long to count as successful, because timeouts of 30 s are common.
	idleAfter     = time.Minute
	auditInterval = 10 * time.Second
	// maxAuditedKeys keeps one question to an owner below 1 MiB.
	maxAuditedKeys = 100_000
)

// idleKey is a key that no node has run successfully at any audit since a time.
type idleKey struct {
	since     time.Time
	isOverdue bool // for about idleAfter
	why       string
}

// audit finds the keys of this node's list that run nowhere, until ctx is done.
//
// An owner reports the keys that it has, but knows nothing of those that it lacks. So each round asks one other owner in
// turn, and those that lacked keys in the previous round. The cost does not grow with a healthy cluster.
func (g *Group) audit(ctx context.Context) {
	byOwner := map[string]unknownKeys{} // of the latest answers; no entry is empty
	for round := 0; pause.Sleep(ctx, auditInterval); round++ {
		v, _ := g.currentView(false)
		successor, _ := slices.BinarySearch(v.peers, g.node.Name())
		for i, peer := range v.peers {
			if _, lackedKeys := byOwner[peer]; !lackedKeys && i != (successor+round)%len(v.peers) {
				continue
			}
			if unknown, err := g.keysUnknownTo(ctx, peer, v); err == nil { // Silence changes no finding.
				byOwner[peer] = unknown
			}
		}
		maps.DeleteFunc(byOwner, func(peer string, u unknownKeys) bool { return len(u.keys) == 0 || !slices.Contains(v.peers, peer) })
		g.updateIdle(byOwner)
	}
}

// unknownKeys are keys that their owner lacks.
type unknownKeys struct {
	keys []string // sorted
	why  string
}

// keysUnknownTo returns those of this node's keys that a peer owns but does not have.
func (g *Group) keysUnknownTo(ctx context.Context, peer string, v view) (unknownKeys, error) {
	g.mu.Lock()
	all := g.keys
	req := &confirmRequest{Group: g.name, View: v.id, KeysDigest: g.keysDigest}
	g.mu.Unlock()
	reply, err := confirm.Call(ctx, g.caller(), req, rpc.Peer(peer), rpc.Timeout(confirmTimeout))
	lacksGroup := errors.Is(err, rpc.Unimplemented)
	if !lacksGroup && (err != nil || !reply.KeysDiffer) {
		return unknownKeys{}, err
	}
	var keys []string
	for key := range all {
		if _, owner := v.table.Lookup(key); owner == peer {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	if lacksGroup {
		return unknownKeys{keys, fmt.Sprintf("its owner %s serves the service, but lacks the group", peer)}, nil
	}
	for _, key := range keys[:min(len(keys), maxAuditedKeys)] {
		req.Keys = append(req.Keys, hashOf(key))
	}
	if reply, err = confirm.Call(ctx, g.caller(), req, rpc.Peer(peer), rpc.Timeout(confirmTimeout)); err != nil {
		return unknownKeys{}, err
	}
	slices.Sort(reply.Unknown)
	keys = slices.DeleteFunc(keys, func(key string) bool { return !hasHash(reply.Unknown, hashOf(key)) })
	return unknownKeys{keys, fmt.Sprintf("its owner %s lacks the key; pass the same keys to Set on every node", peer)}, nil
}

// compareKeys answers the part of a question that keysUnknownTo adds.
func (g *Group) compareKeys(req *confirmRequest, reply *confirmReply) {
	g.mu.Lock()
	all := g.keys
	reply.KeysDiffer = req.KeysDigest != 0 && req.KeysDigest != g.keysDigest
	g.mu.Unlock()
	if len(req.Keys) == 0 {
		return
	}
	known := make(map[uint64]bool, len(all))
	for key := range all {
		known[hashOf(key)] = true
	}
	reply.Unknown = slices.DeleteFunc(req.Keys, func(hash uint64) bool { return known[hash] })
}

// updateIdle replaces Group.idle.
func (g *Group) updateIdle(byOwner map[string]unknownKeys) {
	g.mu.Lock()
	defer g.mu.Unlock()
	idle := map[string]idleKey{}
	for key := range g.keys {
		why := g.whyIdleLocked(key, byOwner)
		if why == "" {
			continue
		}
		since, until := cmp.Or(g.idle[key].since, time.Now()), time.Now()
		if w := g.workers[key]; w != nil && w.state == running {
			until = w.since // This run may turn out to be successful.
		}
		// The first audit may have been late by an interval.
		idle[key] = idleKey{since: since, isOverdue: until.Sub(since) >= idleAfter-auditInterval, why: why}
	}
	g.idle = idle
}

// whyIdleLocked returns "" if this node runs the key successfully, or its owner is another node that seems to have it.
func (g *Group) whyIdleLocked(key string, byOwner map[string]unknownKeys) string {
	switch w, owner := g.workers[key], g.claims.ownerOf(key); {
	case owner == "":
		return "no member owns it"
	case owner != g.claims.self:
		if _, isUnknown := slices.BinarySearch(byOwner[owner].keys, key); isUnknown {
			return byOwner[owner].why
		}
	case w == nil || w.isCanceled():
		return "it waits for its previous run or for a quorum"
	case w.state == waiting:
		return "it waits for the handoff of its state"
	case w.state == failing, w.state == running && w.failure != nil && time.Since(w.since) < idleAfter:
		return fmt.Sprintf("its function keeps failing: %.200s", w.failure.Message)
	}
	return ""
}
