package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"

	"github.com/meshnode/meshnode/entity/internal/storage/monitor"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// ErrInitialized is wrapped by the error of Init if the store exists already.
var ErrInitialized = errors.New("the store is initialized already")

// initTimeout is how long Init waits for members that do not answer or are busy.
const initTimeout = 5 * time.Second

// Init creates the store, and returns when it has its first replica. It accepts writes once
// Config.Replicas nodes with a directory have joined. It first waits for the node to be ready.
//
// Call Init once in the life of a cluster, and not at every start: it can only ask the members that
// it knows, so on a node that is cut off from the rest it would create a second store. It fails with
// ErrInitialized if a member knows a store, and with another error if one does not answer.
func (s *Store) Init(ctx context.Context) error { return s.create(ctx, false) }

// create is Init. With forRestore, the store serves nothing until a backup is restored into it.
func (s *Store) create(ctx context.Context, forRestore bool) error {
	for ready, why := s.node.Ready(); !ready; ready, why = s.node.Ready() {
		if s.isLeaving() || !pause.Sleep(ctx, 10*time.Millisecond) {
			return rpc.Errorf(rpc.Unavailable, "the node is not ready: %s", why)
		}
	}
	for began := time.Now(); ; { // the jitter separates concurrent attempts
		again, err := s.tryInit(ctx, forRestore)
		if !again || time.Since(began) > initTimeout || !pause.Sleep(ctx, 10*time.Millisecond+time.Duration(newID()%uint64(200*time.Millisecond))) {
			return err
		}
	}
}

// tryInit makes this node the first voter, or asks another if this one has no directory. Each node
// that tries sets a flag before it probes the others, so of two that know each other, at least one
// sees the other's flag or store.
func (s *Store) tryInit(ctx context.Context, forRestore bool) (again bool, err error) {
	if s.dir != nil {
		if !s.dir.setInitializing(true) {
			return true, rpc.Errorf(rpc.Unavailable, "the store is being initialized already")
		}
		defer s.dir.setInitializing(false)
	}
	v := s.surveyAll(ctx)
	if known := v.nodes(func(r *report) bool {
		return r.Route.Store != 0 || r.Status != nil || r.isDamaged() || r.Condition == superseded
	}); len(known) > 0 {
		return false, fmt.Errorf("%w: it is known to %s", ErrInitialized, strings.Join(known, ", "))
	}
	for _, name := range s.node.Members().Names() {
		switch r := v.reports[name]; {
		case r == nil:
			return true, rpc.Errorf(rpc.Unavailable, "%s does not answer, and may know a store", name)
		case r.Condition != "" && r.Condition != empty:
			return true, rpc.Errorf(rpc.Unavailable, "the directory of %s may hold a store: %s", name, cmp.Or(r.Problem, "it is being opened"))
		case r.Bootstrapping && name != s.node.Name():
			return true, rpc.Errorf(rpc.Unavailable, "%s is initializing the store too", name)
		}
	}
	if err := monitor.CheckUnbound(ctx, s.node); err != nil {
		return false, err
	}
	method := admin.StoreInit
	version, err := monitor.SharedVersion(ctx, s.node)
	if err != nil {
		return true, err
	}
	first := state.Request{Op: state.Upgrade, Format: state.FormatOffset + version}
	if forRestore { // That raises the version to its backup's.
		method = adminrpc.StoreInitForRestore
		first = state.Request{Op: state.Commit, Txns: []store.Txn{sysrecord.RestoreMarker.Put(0, nil)}}
	}
	if s.dir != nil {
		s.clock.Observe(v.medianWall(), true)
		return false, s.dir.bootstrap(ctx, replica.Group{Store: newID()}, 0, first)
	}
	candidates := v.nodes(func(r *report) bool { return r.Condition == empty })
	if len(candidates) == 0 {
		return false, rpc.Errorf(rpc.FailedPrecondition, "no member can hold the store; start nodes with a data directory (--data-dir)")
	}
	if _, err = method.Call(ctx, s.mesh.caller, nil, rpc.Peer(candidates[0])); errors.Is(err, rpc.AlreadyExists) {
		return false, ErrInitialized
	}
	return false, err
}

// medianWall returns the median of the wall clocks, in Unix microseconds.
func (v *survey) medianWall() int64 {
	var walls []int64
	for _, name := range v.nodes(func(r *report) bool { return r.Wall != 0 }) {
		walls = append(walls, v.reports[name].Wall)
	}
	slices.Sort(walls)
	return walls[(len(walls)-1)/2]
}

func (s *Store) serveInit(ctx context.Context, forRestore bool) (*admin.StoreStatusReply, error) {
	if err := s.create(ctx, forRestore); errors.Is(err, ErrInitialized) {
		return nil, rpc.Errorf(rpc.AlreadyExists, "%v", err)
	} else if err != nil {
		return nil, err
	}
	return s.serveStatus(ctx, nil)
}

// Finalize implements store.Store. Call admin.UpgradeFinalize instead, which first checks the members.
func (s *Store) Finalize(ctx context.Context, version int) error {
	_, err := s.call(ctx, &state.Request{Op: state.Upgrade, Format: state.FormatOffset + version})
	return err
}

// Replicas returns the nodes that hold a copy, including those that are down. It is unstable: only an upgrade needs it.
func (s *Store) Replicas(ctx context.Context) (nodes []string) {
	for _, m := range s.survey(ctx).config.Members {
		nodes = append(nodes, m.Node)
	}
	return nodes
}
