package node

import (
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/transport/wire"
)

// Gossip metadata, hashing and placement never change. tests/archtest pins the methods and the stored types.
func TestProtocolIsPinned(t *testing.T) {
	t.Parallel()
	n, err := New(Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	facts := placementFacts(t, n)
	file := fmt.Sprintf("testdata/protocol-%d.txt", Protocol)
	golden, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(golden)) {
		if line = strings.TrimSpace(line); !slices.Contains(facts, line) {
			t.Errorf("incompatible with protocol %d: %q no longer holds. Undo the change, and do not edit %s",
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
