package entity_test

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// exitingState is a state whose marshaller calls runtime.Goexit if its text says so.
type exitingState struct{ Text string }

func (m exitingState) MarshalText() ([]byte, error) {
	if m.Text == "exit" {
		runtime.Goexit()
	}
	return []byte(m.Text), nil
}

func (m *exitingState) UnmarshalText(b []byte) error { m.Text = string(b); return nil }

// A marshaller that calls runtime.Goexit loses only its own entity. The rest of the partition
// moves.
func TestGoexitInMarshallerAffectsOneEntity(t *testing.T) {
	t.Parallel()
	swap := entity.NewMethod[string, string](entity.New[exitingState]("moody", entity.CheckState(false)), "Swap")
	h := newHarness(t)
	cfg := h.simulation(2)
	cfg.Table.Partitions = 16
	cfg.Setup = func(_ int, n *node.Node) {
		swap.Handle(entity.NewHost(n), func(_ *entity.Context, m *exitingState, text *string) (*string, error) {
			m.Text, *text = *text, m.Text
			return text, nil
		})
	}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		texts := map[string]string{}
		for i := 0; len(texts) < 100; i++ {
			key := fmt.Sprint(i)
			if _, owner := c.Node(1).TableOf("moody").Lookup(key); owner != c.Node(1).Name() {
				continue
			}
			if texts[key] = strings.Repeat(key, 3000); len(texts)%5 == 0 { // a partition takes several writes
				texts[key] = "exit"
			}
			if _, err := swap.Call(t.Context(), c.Node(1), key, new(texts[key])); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.Stop(1); !errors.Is(err, node.ErrStateLeft) {
			t.Errorf("Stop returned %v; want ErrStateLeft", err)
		}
		for key, want := range texts {
			got, err := swap.Call(t.Context(), c.Node(0), key, nil)
			if want != "exit" && (err != nil || *got != want) {
				t.Errorf("entity %s has not moved: %v", key, err)
			}
			if want == "exit" && (!strings.Contains(fmt.Sprint(err), "lost in a move") || !strings.Contains(h.log.String(), `moody \"`+key+`\"`)) {
				t.Errorf("the loss of entity %s is silent; its call returned %v", key, err)
			}
		}
	})
}
