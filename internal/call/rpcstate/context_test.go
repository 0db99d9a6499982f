package rpcstate

import (
	"context"
	"testing"
)

// The context of a handler has its own info and the values of its parent.
func TestServerContext(t *testing.T) {
	t.Parallel()
	type key struct{}
	c := &ServerContext[string]{Context: context.WithValue(t.Context(), key{}, "parent"), Info: "own"}
	if info, ok := c.Value(InfoKey{}).(*string); !ok || info != &c.Info || c.Value(key{}) != "parent" {
		t.Errorf("%v, %v", c.Value(InfoKey{}), c.Value(key{}))
	}
}
