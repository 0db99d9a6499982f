package node_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/node"
)

func TestStartThatTimesOutNamesASilentSeed(t *testing.T) {
	seed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer seed.Close()
	n, err := node.New(node.Config{Seeds: []string{seed.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		if conn, err := seed.Accept(); err == nil {
			t.Cleanup(func() { _ = conn.Close() })
		}
		cancel()
	}()
	if err := n.Start(ctx); !strings.Contains(fmt.Sprint(err), seed.Addr().String()) {
		t.Error(err)
	}
}
