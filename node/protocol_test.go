package node

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/join"
	"github.com/meshnode/meshnode/node/internal/planner"
	"github.com/meshnode/meshnode/node/internal/registers"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/transport/wire"
)

// TestProtocolIsPinned fails if a change makes this build incompatible with earlier builds of the
// same Protocol. Every line of the golden file must still hold. New lines, such as a new optional
// field, are compatible. There is no -update flag on purpose.
func TestProtocolIsPinned(t *testing.T) {
	t.Parallel()
	n, err := New(Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	facts := slices.Concat(placementFacts(t, n), methodFacts(n))
	file := fmt.Sprintf("testdata/protocol-%d.txt", Protocol)
	golden, err := os.ReadFile(file)
	if err != nil {
		t.Fatalf("%v\nFor a new version, replace the old file with this one:\n%s", err, strings.Join(facts, "\n"))
	}
	for line := range strings.Lines(string(golden)) {
		if line = strings.TrimSpace(line); !slices.Contains(facts, line) {
			t.Errorf("incompatible with protocol %d: %q no longer holds. Undo the change, or raise node.Protocol; do not edit %s",
				Protocol, line, file)
		}
	}
}

// placementFacts describes how members are encoded, and which keys they get with default settings.
func placementFacts(t *testing.T, n *Node) (facts []string) {
	add := func(format string, args ...any) { facts = append(facts, fmt.Sprintf(format, args...)) }
	params := n.ClusterTable().Params()
	both := member.NewServices("cart", "example.v1.Orders")
	event := adminrpc.WatchEvent{All: true, Partitions: params.Partitions, Slack: params.SlackPermille, Records: pinnedRecords()}
	for i, meta := range []member.Meta{
		{Zone: "z1", Weight: 1, Services: both},
		{Zone: "z1", Weight: 2.5, Services: both, Deduplicated: member.NewServices("cart"), Attributes: "\x01opaque"},
		{Zone: "z2", Weight: 1, Services: both.WithDown("cart")},
		{Zone: "z2", Weight: 0.5, Services: member.NewServices("cart")},
		{Zone: "z3", Weight: 1, Services: member.NewServices("cart")},
		{Weight: 1},
		{Weight: 1, Services: member.NewServices("planned"), Placement: member.Placement{Version: placement.VersionID("v1")}},
		{Weight: 2, Services: member.NewServices("planned"), Placement: member.Placement{Version: placement.VersionID("v2"), Digest: 1 << 63}},
		{Weight: 1, Services: member.NewServices("planned"), Placement: member.Placement{Rebalance: true}},
	} {
		meta.Boot, meta.Protocol = 1<<60+uint64(i), Protocol
		meta.Params = member.TableParams{Partitions: params.Partitions, SlackPermille: uint16(params.SlackPermille)}
		encoded, err := meta.Encode()
		if err != nil {
			t.Fatal(err)
		}
		m := adminrpc.WatchMember{Name: fmt.Sprint("node-", i), Addr: "10.0.0.1:1", State: "serving", Zone: meta.Zone, Weight: meta.Weight, Services: []byte(meta.Services)}
		m.Version = meta.Placement.Version
		event.Changed = append(event.Changed, m)
		add("metadata %s %x", m.Name, encoded)
	}
	for s := membership.StateServing; s <= membership.StateCordoned; s++ {
		add("state %d %v", s, s)
	}
	for _, key := range []string{"", "a", "user-42", "ключ", "\x00\xff", strings.Repeat("long", 20)} {
		add("key %+q partition %d", key, n.ClusterTable().Partition(key))
	}
	if err := coreOf(n).router.Apply(&event); err != nil {
		t.Fatal(err)
	}
	placed := coreOf(n).router.View()
	add("records digest %x", placed.Records.Digest())
	for _, service := range []string{"mesh", "cart", "example.v1.Orders", "unserved", "planned"} {
		id := wire.ServiceID(wire.ServiceOf(service + ".Get"))
		table, sum := placed.Of(id).Table, sha256.New()
		for p := range params.Partitions {
			fmt.Fprintln(sum, table.Owners(p, routing.MaxOwners, nil))
		}
		add("service %s id %x fingerprint %v owners %x", service, id, table.Fingerprint(), sum.Sum(nil)[:12])
	}
	return facts
}

func pinnedRecords() []placement.Record {
	plan := placement.Plan{Weights: map[string]int{"node-6": 40}, Overrides: []placement.Override{{Partition: 9000, Member: "node-6", Reason: placement.ReasonHot, Share: 0.25}}}
	return []placement.Record{
		{Kind: placement.KindPlan, Service: "planned", Counter: 1, Author: "node-8", Plan: plan},
		{Kind: placement.KindRollout, Service: "planned", Counter: 2, Author: "node-0", Rollout: placement.Rollout{Version: "v2", Percent: 30}},
		{Kind: placement.KindPause, Counter: 3, Author: "node-0", Paused: true},
	}
}

// methodFacts describes the built-in methods, and the messages that members send each other.
func methodFacts(n *Node) (facts []string) {
	for _, name := range coreOf(n).server.Methods() {
		facts = append(facts, fmt.Sprintf("method %s stream=%v", name, coreOf(n).server.Spec(name).IsStream()))
	}
	var describe func(path string, typ reflect.Type)
	describe = func(path string, typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Pointer:
			describe(path, typ.Elem())
		case reflect.Slice, reflect.Map:
			describe(path+"[]", typ.Elem())
		case reflect.Struct:
			for f := range typ.Fields() {
				name, _, _ := strings.Cut(cmp.Or(f.Tag.Get("msgpack"), f.Tag.Get("json")), ",")
				describe(path+"."+cmp.Or(name, f.Name), f.Type)
			}
		default:
			facts = append(facts, fmt.Sprintf("field %s %v", path, typ.Kind()))
		}
	}
	for name, messages := range map[string][2]any{
		adminrpc.Ping.Name():       {adminrpc.PingRequest{}, adminrpc.PingReply{}},
		adminrpc.App.Name():        {struct{}{}, adminrpc.AppReply{}},
		join.Reach.Name():          {join.ReachRequest{}, join.ReachReply{}},
		handoff.Confirm.Name():     {handoff.ConfirmRequest{}, handoff.ConfirmReply{}},
		handoff.Push.Spec().Name(): {handoff.PushRequest{}, handoff.PushReply{}},
		planner.Exchange.Name():    {planner.Records{}, planner.Records{}},
		registers.Pull.Name():      {registers.PullRequest{}, registers.PullReply{}},
		planner.Measure.Name():     {planner.MeasureRequest{}, map[string]rebalance.Report{}},
	} {
		describe(name+" request", reflect.TypeOf(messages[0]))
		describe(name+" reply", reflect.TypeOf(messages[1]))
	}
	slices.Sort(facts)
	return facts
}
