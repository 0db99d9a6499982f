// Package options draws the configuration of a random mesh scenario from the public options of methods, calls, services
// and nodes. Most faults are where two options meet.
//
// A choice is written as the option's name in Go, with its value if it has one: "rpc.Idempotent", "rpc.Concurrency=2".
// table.go has all choices. A test fails if a public option is neither there nor excluded with a reason.
package options

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// PoolService is the service whose method and calls get the drawn options.
const PoolService = "pool"

// BatchMemory is a choice of node.Limits.Memory of which a batch of large calls can fill the share for waiting calls, 1 MiB.
const BatchMemory = 16 << 20

// The choices of node.Config.Secret.
const (
	FixedSecret    = "fixed"
	RotatingSecret = "rotating"
)

// MixedProfiles is the choice that gives all nodes but the first the profile local, regardless of the scenario's profile.
const MixedProfiles = "node.Config.Profile=local"

// Write gives a key a value. The values of a key grow.
type Write struct {
	Key   string
	Value int
	Work  time.Duration // how long a handler of the registers or the replicas takes
}

// Set is a configuration.
//
// Invariant: package rpc accepts the method and its calls, and a Set does not change after Parse.
type Set struct {
	Pool       rpc.Method[Write, int]
	PoolBatch  *rpc.BatchMethod[Write, int] // with the same options; if it is not nil, the callers use it instead
	Client     client.Config
	Handoff    node.Handoff // only the settings, without Export, Import and Drop
	HasHandoff bool
	HasTLS     bool
	Secret     string // empty, FixedSecret or RotatingSecret
	// IsEven reports whether the pool's servers share its calls evenly. Otherwise one server may get all calls.
	IsEven bool

	method       []rpc.MethodOption
	call         []rpc.CallOption
	destinations []func(key, peer string) rpc.CallOption // none: by key
	gathers      bool
	hasQuorum    bool
	exceptsSelf  bool
	usesBatches  bool
	shardQuorum  string // empty, a number or majority
	nodeEdits    []func(*node.Config)
}

// option is one row of the table.
type option struct {
	name    string
	chance  float64 // that a seed tries it
	choices []string
	apply   func(s *Set, choice int)
}

// Names returns the names of all options that Draw uses.
func Names() (names []string) {
	for _, o := range table() {
		names = append(names, o.name)
	}
	return names
}

// NameOf returns the name of a choice's option.
func NameOf(choice string) string {
	name, _, _ := strings.Cut(choice, "=")
	return name
}

// Draw returns random choices. It omits an option only by chance, or if the combination is refused. extra is the
// source for separatelySeededOptions.
func Draw(rnd, extra *rand.Rand) []string {
	return drawMore(drawMore(nil, mainOptions(), rnd), separatelySeededOptions(), extra)
}

func drawMore(choices []string, from []option, rnd *rand.Rand) []string {
	for _, o := range from {
		if rnd.Float64() >= o.chance {
			continue
		}
		more := append(slices.Clip(choices), o.choices[rnd.IntN(len(o.choices))])
		if _, err := Parse(more); err == nil {
			choices = more
		}
	}
	return choices
}

// Parse applies choices to the defaults.
func Parse(choices []string) (_ *Set, err error) {
	s := &Set{IsEven: true}
	all := table()
	for _, choice := range choices {
		row := slices.IndexFunc(all, func(o option) bool { return o.name == NameOf(choice) })
		if row < 0 {
			return nil, fmt.Errorf("unknown option %q; want one of %s", choice, strings.Join(Names(), ", "))
		}
		o := all[row]
		if !slices.Contains(o.choices, choice) {
			return nil, fmt.Errorf("%q; want %s", choice, strings.Join(o.choices, " or "))
		}
		o.apply(s, slices.Index(o.choices, choice))
	}
	defer func() {
		if refusal := recover(); refusal != nil { // of NewMethod
			err = fmt.Errorf("%v", refusal)
		}
	}()
	s.Pool = rpc.NewMethod[Write, int](PoolService+".Work", s.method...)
	if _, err := s.Call(context.Background(), noCluster{}, &Write{}, "peer"); rpc.CodeOf(err) == rpc.InvalidArgument {
		return nil, err
	}
	if s.Secret != "" && (s.HasTLS || s.Node().Gossip.Key != nil) {
		return nil, errors.New("a secret excludes TLS and a gossip key")
	}
	if s.hasQuorum && s.exceptsSelf {
		return nil, errors.New("the pool's only server would have no quorum")
	}
	if s.usesBatches {
		if !s.IsKeyed() {
			return nil, errors.New("a batch has no other destination than its keys")
		}
		s.PoolBatch = new(BatchOf(s.Pool, s.method...))
	}
	return s, nil
}

// BatchOf declares a batch method beside a method.
func BatchOf(single rpc.Method[Write, int], opts ...rpc.MethodOption) rpc.BatchMethod[Write, int] {
	return rpc.NewBatchMethod[Write, int](single.Name()+"All", func(w *Write) string { return w.Key }, opts...)
}

// CallOptions returns the options of the pool's calls, without a destination.
func (s *Set) CallOptions() []rpc.CallOption { return s.call }

// noCluster fails each call that package rpc has accepted.
type noCluster struct{}

func (noCluster) Invoke(context.Context, *rpc.Call) error             { return rpc.Unavailable }
func (noCluster) Targets(context.Context, rpc.Dest) ([]string, error) { return nil, rpc.Unavailable }

// Configure applies the options of a node.
func (s *Set) Configure(cfg *node.Config) {
	for _, edit := range s.nodeEdits {
		edit(cfg)
	}
}

// Node returns the options of a node, without its name.
func (s *Set) Node() node.Config {
	cfg := node.Config{Name: "any"}
	s.Configure(&cfg)
	return cfg
}

const majority = "majority"

// ShardQuorum returns the quorum of a shard group with that many servers.
func (s *Set) ShardQuorum(servers int) int {
	if s.shardQuorum == majority {
		return servers/2 + 1
	}
	n, _ := strconv.Atoi(s.shardQuorum)
	return max(n, 1)
}

// IsKeyed reports whether Call uses rpc.Key.
func (s *Set) IsKeyed() bool { return len(s.destinations) == 0 }

// Gathers reports whether Call reaches several nodes.
func (s *Set) Gathers() bool { return s.gathers }

// Call calls the pool. peer is the destination for rpc.Peer. The reply of a Gather is 0.
func (s *Set) Call(ctx context.Context, c rpc.Caller, req *Write, peer string) (int, error) {
	opts := slices.Clip(s.call)
	for _, destination := range s.destinations {
		opts = append(opts, destination(req.Key, peer))
	}
	if s.IsKeyed() {
		opts = append(opts, rpc.Key(req.Key))
	}
	if s.gathers {
		results, err := s.Pool.Gather(ctx, c, req, opts...)
		if err == nil && len(results) > 0 && !slices.ContainsFunc(results, func(r rpc.Result[int]) bool { return r.Err == nil }) {
			err = results[0].Err
		}
		return 0, err
	}
	reply, err := s.Pool.Call(ctx, c, req, opts...)
	if err != nil {
		return 0, err
	}
	return *reply, nil
}
