package options

import (
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// notDrawn lists the public options that the table omits, by the reason.
var notDrawn = map[string]string{
	"the scenario draws it": "node.Config.Observer node.Config.AppVersion",
	"every run uses it": `rpc.Key rpc.MethodPolicy node.Handoff.Export node.Handoff.Import node.Handoff.Drop node.Interceptors.Server
		router.Params.Partitions`,
	"it only groups other options": `node.Config.Join node.Config.Gossip node.Config.Table node.Config.Limits node.Config.Interceptors
		node.Limits.Outliers node.Limits.Transport client.Config.Limits`,
	"the simulator sets it": `node.Config.Name node.Config.Bind node.Config.Advertise node.Config.Seeds node.Config.FindSeeds node.Config.Network node.Config.Logger
		node.Config.Insecure node.Config.RolloutFile node.Join.Bootstrap client.Config.Network client.Config.Logger`,
	"node.Config.TLS sets it":           "client.Config.TLS node.Gossip.Insecure",
	"node.Config.Secret sets it":        "client.Config.Secret",
	"rpc.MethodTimeout has that effect": "rpc.CallPolicy.Timeout client.Config.Timeout",
	"it needs entities, which the search of the shop has": `rpc.After rpc.IdempotencyKey rpc.Independent rpc.MessageRetries
		rpc.ReplyTo node.Interceptors.Step`,
	"it decides who may call, whatever the faults": "rpc.OnBehalf rpc.Requires node.Config.Cluster node.Config.NoMsgpackRPC client.Config.Cluster",
	"no other process can observe it":              "rpc.AnsweredBy rpc.Into node.Interceptors.Skip client.Config.Interceptors",
	"it matters only during a rotation of keys":    "node.Gossip.Secondary node.Gossip.Save",
	"the seed's name already leads to all nodes":   "node.Join.PeerStore",
	"it is meant to fail calls, and the load stays below it": `transport.Limits.MaxBody transport.Limits.MaxCalls transport.Limits.MaxConns
		transport.Limits.MaxServed transport.Limits.MaxIncomplete transport.Limits.MaxQueued transport.Limits.MaxUnread`,
	"the times in the guarantees assume its default": `transport.Limits.WriteTimeout transport.Limits.HandshakeTimeout transport.Limits.DialTimeout
		transport.Limits.KeepaliveTimeout transport.Limits.StallTimeout`,
	"it tunes a mechanism that a drawn option exercises": `rpc.CallPolicy.MaxBackoff transport.Limits.ConnWindow node.Outliers.Interval
		node.Outliers.Volume node.Outliers.Sigmas node.Outliers.Slower node.Outliers.BaseEjection node.Outliers.MaxEjection node.Outliers.Share`,
}

func TestEachPublicOptionIsDrawnOrExcluded(t *testing.T) {
	api, err := os.ReadFile("../../../api.txt")
	if err != nil {
		t.Fatal(err)
	}
	known := Names()
	for _, names := range notDrawn {
		known = append(known, strings.Fields(names)...)
	}
	var public []string
	for _, pattern := range []string{
		`(rpc|node|client|shard): func (\w+)[(\[].*\) \S*Option\s`,
		`(node|client|shard): field ((?:Config|Join|Gossip|Interceptors|Limits|Outliers|Handoff)\.\w+)`,
		`(rpc|router|transport): field ((?:CallPolicy|Params|Limits)\.\w+)`,
	} {
		for _, match := range regexp.MustCompile(`(?m)^(?:node/)?`+pattern).FindAllStringSubmatch(string(api), -1) {
			public = append(public, match[1]+"."+match[2])
		}
	}
	for _, name := range public {
		if !slices.Contains(known, name) {
			t.Errorf("the search never uses %s; add it to table.go, or with a reason to notDrawn", name)
		}
	}
	for _, name := range known {
		if !slices.Contains(public, name) && name != "node.Node.OnHandoff" && name != "rpc.NewBatchMethod" {
			t.Errorf("%s is not a public option", name)
		}
	}
}

func TestSeedsDrawEveryChoice(t *testing.T) {
	var drawn []string
	for seed := range uint64(150) {
		drawn = append(drawn, Draw(rand.New(rand.NewPCG(seed, 0)), rand.New(rand.NewPCG(seed, 1)))...)
	}
	for _, o := range table() {
		for _, choice := range o.choices {
			if !slices.Contains(drawn, choice) {
				t.Errorf("no seed has drawn %s", choice)
			}
		}
	}
}
