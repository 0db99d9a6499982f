package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// TestMain lets the test binary act as the server of a two-process peer.
func TestMain(m *testing.M) {
	if os.Getenv(serveEnv) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

func peerTypes() []peerType {
	return []peerType{grpcService.inChild(setup{}), meshTypedService.inChild(setup{})}
}

// TestPeersEcho makes 8 callers of each peer check every byte, with all sizes over one connection.
func TestPeersEcho(t *testing.T) {
	for _, peer := range peerTypes() {
		t.Run(peer.name, func(t *testing.T) {
			p, err := peer.start(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			for _, size := range []int{2, 64, 1 << 10, 64 << 10} {
				var callers errgroup.Group
				for i := range 8 {
					callers.Go(func() error { return echoes(p, bodyOf(size, i), 20) })
				}
				if err := callers.Wait(); err != nil {
					t.Fatalf("%d bytes: %v", size, err)
				}
			}
		})
	}
}

func echoes(p Peer, body []byte, times int) error {
	want := bytes.Clone(body)
	call := p.Caller(body)
	for range times {
		got, err := call()
		if err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("got %d bytes %.8x…, want %d bytes %.8x…", len(got), got, len(want), want)
		}
	}
	return nil
}

// TestPeersCloseUnused closes peers that never made a call.
func TestPeersCloseUnused(t *testing.T) {
	for _, peer := range peerTypes() {
		t.Run(peer.name, func(t *testing.T) {
			p, err := peer.start(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			p.Close()
		})
	}
}

func TestPick(t *testing.T) {
	name := func(p peerType) string { return p.name }
	got, err := benchkit.Pick(peerTypes(), []string{"meshnode", "grpc-go"}, name)
	if err != nil || len(got) != 2 || got[0].name != "grpc-go" || got[1].name != "meshnode" {
		t.Errorf("pick: %v, %v", got, err)
	}
	if all := benchkit.SelectAll(benchkit.NamesOf(peerTypes(), name)...); len(all.Names) != len(peerTypes()) {
		t.Errorf("without the flag, the selection is %v", all.Names)
	}
	if _, err := benchkit.Pick(peerTypes(), []string{"corba"}, name); err == nil {
		t.Error("pick takes an unknown name")
	}
}
