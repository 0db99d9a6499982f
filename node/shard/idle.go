package shard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// idleAfter is how long no node may run a key successfully before that is reported.
	idleAfter     = time.Minute
	auditInterval = 10 * time.Second
	// maxAuditedKeys keeps one question to an owner below 1 MiB.
	maxAuditedKeys = 100_000
)

// idleKey is a key that no node has run successfully at any audit since a time.
type idleKey struct {
	since time.Time
	why   string
}

// audit finds the keys of this node's list that run nowhere, until ctx is done.
//
// An owner reports the keys that it has, but knows nothing of those that it lacks. So each round asks one other owner in
// turn, and those that lacked keys in the previous round. The cost does not grow with a healthy cluster.
func (g *Group) audit(ctx context.Context) {
	var suspects []string
	for round := 0; pause.For(ctx, auditInterval); round++ {
		v, _ := g.currentView(false)
		successor, _ := slices.BinarySearch(v.peers, g.node.Name())
		unknown := map[string]string{}
		previous := suspects
		suspects = nil
		for i, peer := range v.peers {
			if i != (successor+round)%len(v.peers) && !slices.Contains(previous, peer) {
				continue
			}
			keys, why := g.keysUnknownTo(ctx, peer, v)
			for _, key := range keys {
				unknown[key] = why
			}
			if len(keys) > 0 {
				suspects = append(suspects, peer)
			}
		}
		g.updateIdle(unknown)
	}
}

// keysUnknownTo returns those of this node's keys that a peer owns but does not have.
func (g *Group) keysUnknownTo(ctx context.Context, peer string, v view) (keys []string, why string) {
	g.mu.Lock()
	all := g.keys
	req := &confirmRequest{Group: g.name, View: v.id, KeysDigest: g.keysDigest}
	g.mu.Unlock()
	reply, err := confirm.Call(ctx, g.caller(), req, rpc.Peer(peer), rpc.Timeout(confirmTimeout))
	lacksGroup := errors.Is(err, rpc.Unimplemented)
	if !lacksGroup && (err != nil || !reply.KeysDiffer) {
		return nil, ""
	}
	for key := range all {
		if _, owner := v.table.Lookup(key); owner == peer {
			keys = append(keys, key)
		}
	}
	if lacksGroup {
		return keys, fmt.Sprintf("its owner %s serves the service, but lacks the group", peer)
	}
	slices.Sort(keys) // so that each round asks about the same ones
	for _, key := range keys[:min(len(keys), maxAuditedKeys)] {
		req.Keys = append(req.Keys, hashOf(key))
	}
	if reply, err = confirm.Call(ctx, g.caller(), req, rpc.Peer(peer), rpc.Timeout(confirmTimeout)); err != nil {
		return nil, ""
	}
	slices.Sort(reply.Unknown)
	keys = slices.DeleteFunc(keys, func(key string) bool { return !hasHash(reply.Unknown, hashOf(key)) })
	return keys, fmt.Sprintf("its owner %s has not got it from Set", peer)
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

// updateIdle replaces Group.idle. unknown has the keys that their owners lack, each with its explanation.
func (g *Group) updateIdle(unknown map[string]string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	idle := map[string]idleKey{}
	for key := range g.keys {
		if why := cmp.Or(unknown[key], g.whyIdleLocked(key)); why != "" {
			idle[key] = idleKey{cmp.Or(g.idle[key].since, time.Now()), why}
		}
	}
	g.idle = idle
}

// whyIdleLocked returns "" if this node runs the key successfully, or another node owns it.
func (g *Group) whyIdleLocked(key string) string {
	switch w, owner := g.workers[key], g.claims.ownerOf(key); {
	case owner == "":
		return "no member owns it"
	case owner != g.claims.self:
		return ""
	case w == nil || w.isCanceled():
		return "it waits for its previous run or for a quorum"
	case w.state == waiting:
		return "it waits for the handoff of its state"
	case w.state == failing, w.state == running && w.failure != nil && time.Since(w.since) < maxBackoff:
		return fmt.Sprintf("its function keeps failing: %.200s", w.failure.Message)
	}
	return ""
}
