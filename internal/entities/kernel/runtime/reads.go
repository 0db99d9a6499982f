package runtime

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/realtime/live"
	"github.com/meshnode/meshnode/internal/entities/search/index"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// This file gives the reads of watched queries their stamps, checks them, and sends the hints about them.

func (k *Kind) serveWatches(registrar rpc.Registrar) {
	methods := live.MethodsOf(k.cfg.Name)
	methods.Evaluate.Handle(registrar, k.evaluate)
	methods.Check.Handle(registrar, k.checkReads)
	methods.Hints.Handle(registrar, k.hints.Serve)
	methods.Watch.Handle(registrar, k.watchQuery)
}

// watchQuery ends when the key moves, so that it does not hold up a node that leaves.
func (k *Kind) watchQuery(ctx context.Context, stream *rpc.ServerStream[live.Target, live.Outcome]) error {
	info, _ := rpc.InfoFrom(ctx)
	partition := info.Partition
	serving, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		if !k.Owns(partition) {
			pause.For(serving, takeoverWatch)
		}
		for moved := k.node.Changed(); k.Owns(partition) && serving.Err() == nil; moved = k.node.Changed() {
			select {
			case <-moved:
			case <-serving.Done():
			}
		}
	}()
	if err := k.host.watches.Serve(serving, info.Caller, stream); serving.Err() == nil {
		return err
	}
	return rpc.Errorf(rpc.Unavailable, "the key of this watch of %s has moved", k.cfg.Name)
}

// epochOf returns the live.Outcome.Epoch of a state with a backend.Backend.Lineage.
func (k *Kind) epochOf(lineage uint64) uint64 {
	if k.cfg.Durable {
		return mix(k.host.store.Lineage())
	}
	return k.instance + lineage
}

// codeOf identifies what decides a query's result beside the data. It returns false if it cannot tell.
func (k *Kind) codeOf(key string) (code uint64, known bool) {
	process := uint64(1)
	if k.cfg.ProcessOf != nil {
		process = k.cfg.ProcessOf(key)
	}
	return mix(k.instance, process, k.host.env.Policy.Version()), process != 0
}

func mix(numbers ...uint64) (hash uint64) {
	for _, n := range numbers {
		hash = rand.NewPCG(hash, n).Uint64() // The generator only serves as a hash of both numbers.
	}
	return hash
}

// recordOwnRead records the run's state.
func (r *Run) recordOwnRead(recorder *live.Recorder) live.Read {
	k := r.call.kind
	key := strings.Clone(r.Key())
	read := live.Read{Type: live.Participant, Kind: k.cfg.Name, Key: key, Version: uint64(r.input.Version), Topic: live.EntityTopic(k.cfg.Name, key)}
	if !r.isParticipant() {
		var known bool
		read.Type = live.Entity
		if read.Stamp, known = k.codeOf(key); !known {
			recorder.MarkUntracked()
			recorder.MarkPersonal()
		}
	}
	recorder.Add(k.epochOf(k.backend.Lineage(&r.call.Call)), read)
	return read
}

// recordParticipant makes a participant's run a part of its transaction's evaluation, if there is one.
func (r *Run) recordParticipant() {
	if r.recorder = r.txn.parent.recorder; !r.IsWatched() {
		return
	}
	r.recordOwnRead(r.recorder)
	if r.Info().Caller.Role == rpc.RoleUser && r.call.kind.authorizer() != nil {
		r.recorder.MarkPersonal() // That Authorize decides about one viewer only.
	}
}

// recordPresence returns set.
func (r *Run) recordPresence(set []entityrpc.PresenceEntry) []entityrpc.PresenceEntry {
	if r.IsWatched() {
		key := strings.Clone(r.Key())
		r.recorder.Add(0, live.Read{Type: live.Presence, Kind: r.Kind(), Key: key, Stamp: stampOf(set), Topic: live.PresenceTopic(r.Kind(), key)})
	}
	return set
}

func stampOf(values ...any) uint64 { return live.Digest(fmt.Sprint(values...)) }

func (k *Kind) indexRead(req *entityrpc.FindRequest, found *entityrpc.Matches) live.Read {
	encoded, _ := rpc.Encode(nil, req) // It has only strings and numbers.
	code, _ := k.codeOf(req.KeyPrefix)
	return live.Read{
		Type:  live.Index,
		Kind:  k.cfg.Name,
		Key:   req.KeyPrefix,
		Find:  string(encoded),
		Stamp: stampOf(*found, code),
		Topic: live.IndexTopic(k.cfg.Name, req.Index, index.OnlyValue(req)),
	}
}

// checkReads serves live.Methods.Check.
func (k *Kind) checkReads(ctx context.Context, reads *[]live.Read) (*[]bool, error) {
	current := make([]bool, len(*reads))
	var entities []backend.Known
	var positions []int
	var finds errgroup.Group
	finds.SetLimit(16)
	for i, read := range *reads {
		switch read.Type {
		case live.Entity, live.Participant:
			if code, _ := k.codeOf(read.Key); read.Type == live.Participant || code == read.Stamp {
				entities = append(entities, backend.Known{Key: read.Key, Version: store.Version(read.Version)})
				positions = append(positions, i)
			}
		case live.Presence:
			current[i] = stampOf(k.rosters.Get(read.Key)) == read.Stamp
		case live.Index:
			finds.Go(func() error {
				current[i] = k.isPageCurrent(ctx, &read)
				return nil
			})
		case live.Untracked:
		}
	}
	_ = finds.Wait() // None fails.
	if len(entities) == 0 {
		return &current, nil
	}
	unchanged, err := k.backend.Unchanged(ctx, entities)
	for i, is := range unchanged {
		current[positions[i]] = is
	}
	return &current, err
}

func (k *Kind) isPageCurrent(ctx context.Context, read *live.Read) bool {
	var req entityrpc.FindRequest
	if !k.cfg.Durable || ctx.Err() != nil || rpc.Decode([]byte(read.Find), &req) != nil {
		return false
	}
	found, err := index.Find(ctx, k.host.store, new(k.Describe()), &req)
	return err == nil && k.indexRead(&req, found).Stamp == read.Stamp
}

func (k *Kind) hintEntity(key string) {
	if k.hints.Active() {
		k.hints.Hint(live.EntityTopic(k.cfg.Name, key))
	}
}

// hintIndexes implements backend.Config.Reindexed.
func (k *Kind) hintIndexes(before, after []store.IndexEntry) {
	if !k.hints.Active() || slices.Equal(before, after) {
		return
	}
	for _, entry := range slices.Concat(before, after) {
		if entry.Value != "" && slices.Contains(before, entry) != slices.Contains(after, entry) {
			name := index.NameOf(entry.Index)
			k.hints.Hint(live.IndexTopic(k.cfg.Name, name, entry.Value))
			k.hints.Hint(live.IndexTopic(k.cfg.Name, name, ""))
		}
	}
}
