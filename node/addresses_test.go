package node_test

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/transport"
)

func TestClusterNeedsANameBeyondLoopback(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		bind, advertise string
		needsName       bool
	}{
		{},
		{bind: "localhost:0"},
		{bind: "[::1]:0", advertise: "127.0.0.2:7101"},
		{bind: ":0", needsName: true},
		{bind: "10.0.0.1:7101", needsName: true},
		{bind: "host:7101", needsName: true},
		{advertise: "10.0.0.1:7101", needsName: true},
		{bind: "0.0.0.0:0", advertise: "127.0.0.1:0", needsName: true},
	} {
		n, err := node.New(node.Config{Name: "a", Bind: test.bind, Advertise: test.advertise, Insecure: true})
		if err == nil {
			n.Close()
		}
		if isRefused := errors.Is(err, node.ErrConfig) && strings.Contains(err.Error(), "has the name meshnode"); isRefused != test.needsName {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

// fixedNames resolves each name to the addresses in it, which are separated by "+".
type fixedNames struct{ transport.Network }

func (fixedNames) Resolve(_ context.Context, host string) (addrs []netip.Addr, _ error) {
	for text := range strings.SplitSeq(strings.TrimSuffix(host, ".example"), "+") {
		addrs = append(addrs, netip.MustParseAddr(text))
	}
	return addrs, nil
}

func TestBindToAllInterfacesAndAdvertiseAName(t *testing.T) {
	t.Parallel()
	for advertise, want := range map[string]string{
		"127.0.0.1.example:0":           "",
		"[::1+127.0.0.1.example]:0":     "",
		"127.0.0.2+127.0.0.3.example:0": "of this node alone",
		"127.0.1.1.example:0":           "/etc/hosts",
		"0.0.0.0.example:0":             "others can reach",
	} {
		n, err := node.New(node.Config{Name: "a", Cluster: t.Name(), Insecure: true, Bind: ":0", Advertise: advertise, Network: fixedNames{transport.System()}})
		if err != nil {
			t.Fatal(err)
		}
		err = n.Start(t.Context())
		if want == "" && (err != nil || n.Addr().Addr().String() != "127.0.0.1" || n.Addr().Port() == 0) {
			t.Errorf("%s: got %v, %v", advertise, n.Addr(), err)
		} else if want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", advertise, err, want)
		}
		n.Close()
	}
}
