package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim"
)

// Subscribers of 20 rooms receive every message once and in order, while nodes join and leave.
func TestWatchersMissNothing(t *testing.T) {
	messages := testkit.Size(48, 200)
	setup := func(_ int, n *node.Node) { serve(n) }
	sim.Test(t, sim.Config{Nodes: 3, Setup: setup, Table: router.Params{Partitions: 256}}, func(t *testing.T, c *sim.Cluster) {
		done := make(chan error)
		for room := range 20 {
			go func() {
				next := 0
				for m, err := range watch.Follow(t.Context(), c.Node(room%2), fmt.Sprint(room), resume) {
					if err != nil || m.Text != fmt.Sprint(next) {
						done <- fmt.Errorf("room %d: %v, %w; want message %d", room, m, err, next)
						return
					}
					if next++; next == messages {
						break
					}
				}
				done <- nil
			}()
		}
		for i := range messages {
			for room := range 20 {
				text := fmt.Sprint(i)
				if _, err := say.Call(t.Context(), c.Node(0), fmt.Sprint(room), &text); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(20 * time.Second / time.Duration(messages)) // of virtual time
			switch i {
			case messages / 4, messages / 2:
				if _, err := c.Add(); err != nil {
					t.Fatal(err)
				}
			case messages * 3 / 8, messages * 3 / 4:
				if err := c.Stop(2 + i/(messages*3/8)); err != nil {
					t.Fatal(err)
				}
			}
		}
		for range 20 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	})
}
