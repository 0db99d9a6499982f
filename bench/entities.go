package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/cluster"
	"github.com/asynkron/protoactor-go/cluster/clusterproviders/test"
	"github.com/asynkron/protoactor-go/cluster/identitylookup/disthash"
	"github.com/asynkron/protoactor-go/remote"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
)

// entityKeys is the number of entities, and entityCallers the number of concurrent calls.
const (
	entityKeys    = 10_000
	entityCallers = 64
)

// entityPeer is a cluster with counters as entities, called from its first node.
type entityPeer interface {
	Count(ctx context.Context, key string) (int, error)
	Join(ctx context.Context) error // adds a node
	Close()
}

// counter is the state of a meshnode entity.
type counter struct{ N int }

var (
	counters = entity.New[counter]("counter", entity.InMemory())
	count    = entity.NewMethod[int, int](counters, "Count")
)

type meshEntities struct{ nodes []*node.Node }

func (m *meshEntities) Join(ctx context.Context) error {
	cfg := node.Config{
		Name: fmt.Sprint("n", len(m.nodes)), Cluster: "bench-entities", Profile: membership.Local,
		Join: node.Join{MinMembers: len(m.nodes) + 1},
	}
	for _, n := range m.nodes {
		cfg.Seeds = append(cfg.Seeds, n.Addr().String())
	}
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	m.nodes = append(m.nodes, n)
	count.Handle(entity.NewHost(n), func(_ *entity.Context, c *counter, by *int) (*int, error) {
		c.N += *by
		return &c.N, nil
	})
	return n.Start(ctx)
}

func (m *meshEntities) Count(ctx context.Context, key string) (int, error) {
	one := 1
	n, err := count.Call(ctx, m.nodes[0], key, &one)
	if err != nil {
		return 0, err
	}
	return *n, nil
}

func (m *meshEntities) Close() {
	for _, n := range m.nodes {
		n.Close()
	}
}

// protoEntities is a Proto.Actor cluster of virtual actors, with an in-memory cluster provider.
type protoEntities struct {
	agent *test.InMemAgent
	nodes []*cluster.Cluster
}

// protoCounter is a counter implemented as a Proto.Actor virtual actor.
type protoCounter struct{ n int32 }

// Receive implements actor.Actor.
func (c *protoCounter) Receive(ctx actor.Context) {
	if by, ok := ctx.Message().(*wrapperspb.Int32Value); ok {
		c.n += by.Value
		ctx.Respond(&wrapperspb.Int32Value{Value: c.n})
	}
}

func (p *protoEntities) Join(ctx context.Context) error {
	quiet := func(*actor.ActorSystem) *slog.Logger { return slog.New(slog.NewTextHandler(io.Discard, nil)) }
	kind := cluster.NewKind("counter", actor.PropsFromProducer(func() actor.Actor { return &protoCounter{} }))
	c := cluster.New(actor.NewActorSystem(actor.WithLoggerFactory(quiet)), cluster.Configure("bench",
		test.NewTestProvider(p.agent), disthash.New(), remote.Configure("localhost", 0), cluster.WithKinds(kind)))
	c.StartMember()
	p.nodes = append(p.nodes, c)
	for _, n := range p.nodes {
		for n.MemberList.Members().Len() != len(p.nodes) {
			select {
			case <-time.After(time.Millisecond):
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	return nil
}

func (p *protoEntities) Count(_ context.Context, key string) (int, error) {
	reply, err := p.nodes[0].Request(key, "counter", &wrapperspb.Int32Value{Value: 1})
	if err != nil {
		return 0, err
	}
	n, ok := reply.(*wrapperspb.Int32Value)
	if !ok {
		return 0, fmt.Errorf("a reply of type %T", reply)
	}
	return int(n.Value), nil
}

func (p *protoEntities) Close() {
	for _, n := range p.nodes {
		n.Shutdown(false)
	}
}

// entityRow holds the results of one peer in one round.
type entityRow struct {
	activations float64 // per second
	calls       float64 // per second
	move        float64 // seconds from the start of a third node until all entities have answered again
	kept        int     // entities that kept their state through the move
}

// keysOf returns the keys of the entities.
func keysOf(kind string) []string {
	keys := make([]string, entityKeys)
	for i := range keys {
		keys[i] = fmt.Sprint(kind, i)
	}
	return keys
}

// each calls every entity once, from entityCallers callers.
func each(ctx context.Context, p entityPeer, keys []string, onReply func(n int)) (took time.Duration, err error) {
	var at atomic.Int64
	var failed atomic.Pointer[error]
	var callers sync.WaitGroup
	began := time.Now()
	for range entityCallers {
		callers.Go(func() {
			for i := at.Add(1); i <= entityKeys && failed.Load() == nil; i = at.Add(1) {
				n, err := p.Count(ctx, keys[i-1])
				if err != nil {
					failed.Store(&err)
					return
				}
				onReply(n)
			}
		})
	}
	callers.Wait()
	if err := failed.Load(); err != nil {
		return 0, *err
	}
	return time.Since(began), nil
}

// measureEntities measures one peer.
func measureEntities(ctx context.Context, p entityPeer, window time.Duration) (r entityRow, err error) {
	defer p.Close()
	for range 2 {
		if err := p.Join(ctx); err != nil {
			return r, err
		}
	}
	ignore := func(int) {}
	old := keysOf("key-")
	fresh := keysOf("new-")
	if _, err := each(ctx, p, old, ignore); err != nil { // warm up connections and let the join finish
		return r, err
	}
	took, err := each(ctx, p, fresh, ignore)
	if err != nil {
		return r, err
	}
	r.activations = entityKeys / took.Seconds()
	rounds := 1
	began := time.Now()
	for ; time.Since(began) < window; rounds++ {
		if _, err := each(ctx, p, old, ignore); err != nil {
			return r, err
		}
	}
	r.calls = float64(rounds-1) * entityKeys / time.Since(began).Seconds()
	began = time.Now()
	if err := p.Join(ctx); err != nil {
		return r, err
	}
	var kept atomic.Int64
	if _, err := each(ctx, p, old, func(n int) {
		if n == rounds+1 {
			kept.Add(1)
		}
	}); err != nil {
		return r, err
	}
	r.move = time.Since(began).Seconds()
	r.kept = int(kept.Load())
	return r, nil
}

func entitiesCommand() *cobra.Command {
	return comparison{
		name:        "entities",
		summary:     "In-memory entities, versus the virtual actors of Proto.Actor",
		rounds:      5,
		window:      time.Second,
		quickWindow: 200 * time.Millisecond,
		run:         runEntities,
	}.command()
}

// runEntities compares entities with the virtual actors of Proto.Actor.
func runEntities(ctx context.Context, o options, out, progress io.Writer) error {
	stop, err := startProfile(o.profile, "entities")
	if err != nil {
		return err
	}
	defer stop()
	peers := []string{"meshnode", "Proto.Actor"}
	rows := make(map[string][]entityRow)
	for round := range o.rounds {
		fmt.Fprintf(progress, "round %d of %d\n", round+1, o.rounds)
		for _, name := range peers {
			var p entityPeer = &meshEntities{}
			if name != peers[0] {
				p = &protoEntities{agent: test.NewInMemAgent()}
			}
			row, err := measureEntities(ctx, p, o.window)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			rows[name] = append(rows[name], row)
		}
	}
	writeEntityTable(out, rows["meshnode"], rows["Proto.Actor"])
	return nil
}

// writeEntityTable takes one row per round for each peer.
func writeEntityTable(out io.Writer, ours, theirs []entityRow) {
	fmt.Fprintf(out, "%d entities on two nodes, %d callers at one of them; medians of %s\n", entityKeys, entityCallers, roundsText(len(ours)))
	fmt.Fprintf(out, "%-14s %14s %12s %22s %16s\n", "", "activations/s", "calls/s", "a third node joins, ms", "states kept")
	writePeer := func(name string, rows []entityRow) {
		fmt.Fprintf(out, "%-14s %14.0f %12.0f %22.0f %16.0f\n", name,
			medianOf(rows, func(r entityRow) float64 { return r.activations }),
			medianOf(rows, func(r entityRow) float64 { return r.calls }),
			medianOf(rows, func(r entityRow) float64 { return 1000 * r.move }),
			medianOf(rows, func(r entityRow) float64 { return float64(r.kept) }))
	}
	writePeer("meshnode", ours)
	writePeer("Proto.Actor", theirs)

	var activations, calls, move []float64 // how many times better we are in each round
	for round := range ours {
		activations = append(activations, ours[round].activations/theirs[round].activations)
		calls = append(calls, ours[round].calls/theirs[round].calls)
		move = append(move, theirs[round].move/ours[round].move)
	}
	fmt.Fprintf(out, "%-14s %13.1fx %11.1fx %21.1fx\n", "within a round", median(activations), median(calls), median(move))
}
