package runner

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/internal/promises"
	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/transport/wire"
)

// exchangePlacement is the method by which the planner publishes its plans.
var exchangePlacement = rpc.NewMethod[placementRecords, placementRecords]("mesh.ExchangePlacement", rpc.MethodTimeout(time.Second))

type placementRecords struct {
	Records []placement.Record `json:"records"`
}

func isPlacement(do string) bool { return do == "plan" || do == "rollout" }

// runningVersion returns the app version of the latest process of node i.
func (r *run) runningVersion(i int) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.versions[i]
}

// assignVersion returns the app version for a new process of node i.
func (r *run) assignVersion(i int) string {
	version := r.versionOf(i)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.versions[i] = version
	return version
}

func (r *run) versionOf(i int) string {
	if version := r.entities.AppVersion(i); version != "" {
		return version
	}
	if all := r.scenario.Versions; len(all) > 0 {
		return all[i%len(all)]
	}
	return ""
}

// changePlacement makes each running node of ev publish a rollout, or a plan for each service. Other faults
// may make that fail. No node counts as faulty, so this excuses no failover and no lost write.
func (r *run) changePlacement(ctx context.Context, ev *scenario.Event) {
	r.truth.begin(nil, false, false, time.Now())
	for _, i := range ev.Nodes {
		n := r.cluster.Node(i)
		rnd := rand.New(rand.NewPCG(r.scenario.Seed, uint64(ev.At)+uint64(i)))
		if n == nil || r.cluster.Member(i).Paused() {
			continue
		}
		r.faultTasks.Go(func() {
			if ev.Do == "rollout" {
				req := &admin.Rollout{Version: ev.Fault.Version, Migrate: true} // all versions run the same code
				if req.Version != "" {
					req.Percent = ev.Fault.Percent
				}
				for _, req.Service = range r.rolloutServices() {
					_, _ = admin.SetRollout.Call(ctx, n, req, rpc.Peer(n.Name()))
				}
				return
			}
			for _, s := range r.work.services {
				plan := r.randomPlan(n, s.name, rnd)
				if len(ev.To) == 0 {
					_, _ = exchangePlacement.Gather(ctx, n, plan)
				}
				for _, name := range scenario.NodeNames(ev.To) {
					_, _ = exchangePlacement.Call(ctx, n, plan, rpc.Peer(name))
				}
			}
		})
	}
}

// rolloutServices returns the admin.Rollout.Service of each request of a rollout.
func (r *run) rolloutServices() []string {
	if r.promises != nil {
		return promises.RolloutServices()
	}
	return []string{""}
}

// randomPlan returns a successor of the plan that n knows. It may name nodes that are down or own no keys.
func (r *run) randomPlan(n *node.Node, service string, rnd *rand.Rand) *placementRecords {
	anyNode := func() string { return r.cluster.Member(rnd.IntN(r.cluster.Len())).Name }
	plan := placement.Plan{Weights: map[string]int{}}
	for range rnd.IntN(4) {
		plan.Weights[anyNode()] = 25 * rnd.IntN(4)
	}
	for k := range 1 + rnd.Uint64N(100) {
		plan.Overrides = append(plan.Overrides, placement.Override{Partition: n.ClusterTable().Partition(KeyName(k)), Member: anyNode(), Reason: placement.ReasonLoad})
	}
	known, _ := r.control.Placement(n)
	counter := known.Get(placement.KindPlan, wire.ServiceID(service)).Counter + 1
	return &placementRecords{[]placement.Record{{Kind: placement.KindPlan, Service: service, Counter: counter, Author: n.Name(), Plan: plan}}}
}

// omitsServer reports whether a table lacks a listed server, whose exit n has proved. Until gossip removes that one, the
// others keep their partitions.
func omitsServer(n *node.Node, table *router.Table, service uint64) bool {
	return slices.ContainsFunc(n.Members().Members, func(m membership.Member) bool {
		_, isAvailable := m.Services.Has(service)
		return isAvailable && m.State == membership.StateServing && !table.Has(m.Name)
	})
}

// onServicesConverged runs while all live nodes have the tables and records of n. It checks that each table
// follows from its members, their true versions and the records, and counts the moves that records have caused.
func (t *tables) onServicesConverged(n *node.Node) {
	records, digest := t.run.control.Placement(n)
	if digest == t.digest {
		return
	}
	t.digest = digest
	if i, _ := t.run.index(n.Name()); !t.run.scenario.Rebalance {
		t.run.checkNoFlapping(i, time.Now())
	}
	for _, s := range t.run.work.services {
		old, now, id := t.services[s.name], n.TableOf(s.name), wire.ServiceID(s.name)
		if _, latest := t.run.control.Placement(n); latest != digest {
			return // a record has just arrived
		}
		if t.services[s.name] = now; records.Digest() == 0 || old == nil || omitsServer(n, now, id) {
			continue
		}
		rollout := records.Get(placement.KindRollout, id).Rollout
		canaries := []string(nil)
		for i := range t.run.cluster.Len() {
			if rollout.Version != "" && t.run.runningVersion(i) == rollout.Version {
				canaries = append(canaries, t.run.cluster.Member(i).Name)
			}
		}
		hashed, _ := router.New(now.Members(), now.Params()) // those of a table are valid
		wrong, _ := now.Diff(hashed.WithPlan(records.Get(placement.KindPlan, id).Plan.Router(canaries, rollout.Percent)))
		t.run.check.check(invMoves, len(wrong) == 0, "the table of %s differs from its plan and rollout in %d partitions", s.name, len(wrong))
		if moves, _ := now.Diff(old); len(moves) > 0 && old.WithPlan(router.Plan{}).Fingerprint() == hashed.Fingerprint() {
			t.count(len(moves), len(moves), len(moves))
		}
	}
}
