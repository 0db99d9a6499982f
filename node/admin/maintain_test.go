package admin_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testadmin"
	"github.com/meshnode/meshnode/internal/control/keyring"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
)

func TestEvictedMemberIsForgottenEverywhere(t *testing.T) {
	testadmin.Run(t, nil, func(t *testing.T, m *testadmin.Cluster, a *node.Node) {
		m.Expect("FailedPrecondition")(admin.Evict.Call(t.Context(), a, new("c")))
		m.Crash("c")
		m.Agree()
		m.Expect("c would miss the step")(m.Rotate(keyring.Add, membership.GenerateKey()))
		m.Expect("")(admin.Evict.Call(t.Context(), a, new("c")))
		for range 10 {
			if all := append(m.Members(a), m.Members(m.Node("b"))...); len(all) != 4 {
				t.Fatal(all)
			}
			time.Sleep(5 * time.Second)
		}
		m.Expect("NotFound")(admin.Evict.Call(t.Context(), a, new("c")))
		m.Expect("")(m.Rotate(keyring.Add, membership.GenerateKey()))
		m.Start("c")
		m.Agree()
	})
}

func TestSurvivorsRestartWithoutTheExpectedMembers(t *testing.T) {
	testadmin.Run(t, nil, func(_ *testing.T, m *testadmin.Cluster, _ *node.Node) {
		m.Crash("c")
		for _, name := range []string{"a", "b", "a"} { // in the end, neither has seen three members
			m.Crash(name)
			m.Agree()
			m.Start(name, func(cfg *node.Config) { cfg.Join.MinMembers = 3 })
		}
		cfg := m.Config("d")
		cfg.Join.MinMembers = 4
		m.Expect("3 of the 4 members")(nil, m.Launch(m.Build(cfg)))
	})
}
