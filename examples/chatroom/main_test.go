package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// Watchers of several rooms get every message once and in order, while nodes join and leave.
func TestWatchersMissNothing(t *testing.T) {
	const messages, rooms = 40, 12
	setup := func(_ int, n *node.Node) { serve(n) }
	sim.Test(t, sim.Config{Nodes: 3, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		ended := make(chan error)
		for room := range rooms {
			go func() {
				next := 0
				for m, err := range watch.Follow(t.Context(), c.Node(room%2), fmt.Sprint(room), resume) {
					if err != nil || m.Text != fmt.Sprint(next) {
						ended <- fmt.Errorf("room %d: %v, %w; want message %d", room, m, err, next)
						return
					}
					if next++; next == messages {
						break
					}
				}
				ended <- nil
			}()
		}
		for i := range messages {
			for room := range rooms {
				text := fmt.Sprint(i)
				if _, err := say.Call(t.Context(), c.Node(0), fmt.Sprint(room), &text); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(500 * time.Millisecond) // of virtual time
			switch i {
			case 10, 20:
				if _, err := c.Add(); err != nil {
					t.Fatal(err)
				}
			case 15, 30:
				if err := c.Stop(2 + i/15); err != nil {
					t.Fatal(err)
				}
			}
		}
		for range rooms {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	})
}
