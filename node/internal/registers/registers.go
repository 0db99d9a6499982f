// Package registers keeps last-writer-wins registers for the layer above the mesh, and does not interpret their
// values. A write goes to all members, and package antientropy repairs lost writes. There may be many registers, so the
// routing view does not include them, clients never get them, and the cost of a write does not depend on their
// number.
package registers

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// callTimeout lets a page cross a slow link.
const callTimeout = 10 * time.Second

// The methods between members.
var (
	// Push merges the sender's registers.
	Push = rpc.NewMethod[[]Register, struct{}]("mesh.PushRegisters", rpc.MethodTimeout(callTimeout), rpc.Requires(rpc.RoleAdmin))
	// Digests returns the digest of each bucket.
	Digests = rpc.NewMethod[struct{}, [buckets]uint64]("mesh.RegisterDigests", rpc.MethodTimeout(callTimeout), rpc.Requires(rpc.RoleAdmin))
	// Pull returns the registers of a bucket that the sender lacks.
	Pull = rpc.NewMethod[PullRequest, PullReply]("mesh.PullRegisters", rpc.MethodTimeout(callTimeout), rpc.Requires(rpc.RoleAdmin))
)

type PullRequest struct {
	Bucket uint     `json:"bucket"`
	Have   []uint64 `json:"have"` // the sorted hashes of the sender's bucket
}

type PullReply struct {
	Registers []Register `json:"registers"`
	More      bool       `json:"more"` // further ones did not fit
	Have      []uint64   `json:"have"`
}

// Config configures a Replica.
type Config struct {
	Name        string
	RolloutFile string // see node.Config
	Router      *routing.Router
	Caller      rpc.Caller
	Stats       *stats.Stats
	Log         zerolog.Logger // must be rate-limited
}

// Replica is one node's copy of the registers. It implements extension.Registers and antientropy.Replica, and is safe for
// concurrent use.
type Replica struct {
	set
	cfg       Config
	file      *file    // nil without a RolloutFile
	listeners sync.Map // set of *func()
}

// New serves the methods with srv.
func New(srv rpc.Registrar, cfg Config) *Replica {
	r := &Replica{cfg: cfg}
	if cfg.RolloutFile != "" {
		r.file = newFile(cfg.Router.Config().Hooks.FileSystem(), cfg.RolloutFile, &r.set)
	}
	Push.Handle(srv, func(_ context.Context, list *[]Register) (*struct{}, error) { return nil, r.accept(*list) })
	Digests.Handle(srv, func(context.Context, *struct{}) (*[buckets]uint64, error) { return new(r.bucketDigests()), nil })
	Pull.Handle(srv, r.servePull)
	return r
}

// Load reads the registers of an earlier run. Call it before the planner loads the RolloutFile.
func (r *Replica) Load() error {
	if r.file == nil {
		return nil
	}
	return r.file.load()
}

// OnChange implements extension.Registers.
func (r *Replica) OnChange(listener func()) { r.listeners.Store(&listener, nil) }

// Set implements extension.Registers. Its counter is at least the time, so that the later of two writes wins even if its
// member has missed the earlier one. A wrong clock matters only in that case.
func (r *Replica) Set(ctx context.Context, kind, key, value string) error {
	router := r.cfg.Router
	if v := router.View(); !v.Joined {
		return rpc.Errorf(rpc.Unavailable, "node %s is not ready: %s", r.cfg.Name, router.WhyNotReady(v))
	}
	old, _ := r.get(name{kind, key})
	now := uint64(max(router.Config().Hooks.Wall().UnixMilli(), 0))
	list := []Register{{Kind: kind, Key: key, Value: value, Counter: max(old.Counter+1, now), Author: r.cfg.Name}}
	return r.publish(ctx, list)
}

// publish accepts registers, and sends them to all members. Anti-entropy repairs a loss.
func (r *Replica) publish(ctx context.Context, list []Register) error {
	if err := r.accept(list); err != nil {
		return err
	}
	for page, rest := r.cutPage(list); len(page) > 0; page, rest = r.cutPage(rest) {
		_, _ = Push.Gather(ctx, outbound.PlusLatency(r.cfg.Caller), &page, rpc.Timeout(time.Second))
	}
	return nil
}

// Export implements extension.Registers. A page is a JSON array of Register.
func (r *Replica) Export(kind string) (pages [][]byte) {
	rest := slices.DeleteFunc(slices.Collect(r.all), func(one Register) bool { return one.Kind != kind })
	for len(rest) > 0 || pages == nil {
		var page []Register
		page, rest = r.cutPage(rest)
		encoded, _ := json.Marshal(page) // It cannot fail.
		pages = append(pages, encoded)
	}
	return pages
}

// Import implements extension.Registers.
func (r *Replica) Import(ctx context.Context, kind string, pages [][]byte) error {
	for _, encoded := range pages {
		var page []Register
		if json.Unmarshal(encoded, &page) != nil || slices.ContainsFunc(page, func(one Register) bool { return one.Kind != kind }) {
			return rpc.Errorf(rpc.InvalidArgument, "a page of %s registers is malformed", kind)
		}
		if err := r.publish(ctx, page); err != nil {
			return err
		}
	}
	return nil
}

// accept merges registers, notifies the OnChange listeners, and saves the new values.
func (r *Replica) accept(list []Register) error {
	newer, err := r.merge(list)
	if err != nil {
		r.cfg.Stats.Add(stats.PlacementErrors)
		r.cfg.Log.Warn().Err(err).Msg("rejected a register")
	}
	if len(newer) == 0 {
		return err
	}
	for listener := range r.listeners.Range {
		(*listener.(*func()))()
	}
	if r.file != nil {
		if err := r.file.save(newer); err != nil {
			r.cfg.Stats.Add(stats.PlacementErrors)
			r.cfg.Log.Error().Err(err).Msg("failed to save the registers; a restart of all nodes may lose them")
		}
	}
	return err
}

func (r *Replica) servePull(_ context.Context, req *PullRequest) (*PullReply, error) {
	if req.Bucket >= buckets {
		return nil, rpc.Errorf(rpc.InvalidArgument, "bucket %d; want less than %d", req.Bucket, buckets)
	}
	lacking, own := r.compare(req.Bucket, req.Have)
	page, rest := r.cutPage(lacking)
	return &PullReply{Registers: page, More: len(rest) > 0, Have: own}, nil
}

// cutPage splits off what one call carries.
func (r *Replica) cutPage(list []Register) (page, rest []Register) {
	const maxPageBytes = 256 << 10
	room := min(r.cfg.Router.Endpoint.Limits().MaxBody/4, maxPageBytes)
	end := 0
	for ; end < len(list) && room > 0; end++ {
		room -= list[end].size()
	}
	return list[:end], list[end:]
}

// ExchangeWith implements antientropy.Replica.
func (r *Replica) ExchangeWith(ctx context.Context, peer string) error {
	theirs, err := Digests.Call(ctx, r.cfg.Caller, nil, rpc.Peer(peer))
	if err != nil {
		return err
	}
	const concurrentBuckets = 4
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentBuckets)
	for bucket, own := range r.bucketDigests() {
		if own != theirs[bucket] {
			group.Go(func() error { return r.exchangeBucket(ctx, peer, uint(bucket)) })
		}
	}
	return group.Wait()
}

// exchangeBucket pushes before it pulls the next page, which would otherwise repeat the peer's outdated values.
func (r *Replica) exchangeBucket(ctx context.Context, peer string, bucket uint) error {
	for more := true; more; {
		_, own := r.compare(bucket, nil)
		theirs, err := Pull.Call(ctx, r.cfg.Caller, &PullRequest{Bucket: bucket, Have: own}, rpc.Peer(peer))
		if err != nil {
			return err
		}
		if err := r.accept(theirs.Registers); err != nil {
			return err
		}
		lacking, _ := r.compare(bucket, theirs.Have)
		for page, rest := r.cutPage(lacking); len(page) > 0; page, rest = r.cutPage(rest) {
			if _, err := Push.Call(ctx, r.cfg.Caller, &page, rpc.Peer(peer)); err != nil {
				return err
			}
		}
		more = theirs.More
	}
	return nil
}
