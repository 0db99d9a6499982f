package sim_test

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// A panic or Goexit in a Config callback fails only the start of that node.
func TestConfigCallbackPanics(t *testing.T) {
	endless := []any{nil}
	endless[0] = endless
	first := func(f func()) func(int) {
		return func(i int) {
			if i == 1 {
				f()
			}
		}
	}
	broken, exits := first(func() { panic("of node 1") }), first(runtime.Goexit)
	odd := first(func() { panic(endless) })
	for what, cfg := range map[string]sim.Config{
		"Config.Setup of n001 panicked: of node 1":                      {Setup: func(i int, _ *node.Node) { broken(i) }},
		"Config.Node of n001 panicked: of node 1":                       {Node: func(i int, _ *node.Config) { broken(i) }},
		"Config.Setup of n001 panicked: a value of type []interface {}": {Setup: func(i int, _ *node.Node) { odd(i) }},
		"Config.Setup of n001 called runtime.Goexit":                    {Setup: func(i int, _ *node.Node) { exits(i) }},
		"Config.Node of n001 called runtime.Goexit":                     {Node: func(i int, _ *node.Config) { exits(i) }},
	} {
		cfg.Nodes, cfg.Seed, cfg.Profile = 2, 1, membership.Local
		c, err := sim.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		err = c.Start(ctx)
		cancel()
		if err == nil || !strings.Contains(err.Error(), what) || !strings.Contains(err.Error(), "guard_test.go") {
			t.Errorf("%s: %v", what, err)
		}
		if c.Node(0) == nil || c.Node(1) != nil {
			t.Errorf("%s: node 0 is %v, node 1 %v", what, c.Node(0), c.Node(1))
		}
		c.Close()
	}
}

// If Trace panics, the network continues to work.
func TestTraceThatPanics(t *testing.T) {
	c, err := sim.New(sim.Config{Nodes: 2, Table: testTable, Seed: 1, Profile: membership.Local, Trace: func(sim.Event) { panic("of the trace") }})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		t.Error(err)
	}
}
