package node_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/certs"
)

// credentials issues a certificate for a node, and returns the TLS configuration that uses it.
func credentials(ca *certs.Authority, dir, name string) *transport.TLS {
	pair, err := ca.IssueNode(name, certs.DefaultValid)
	if err != nil {
		log.Fatal(err)
	}
	cert, key := filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key")
	if err := pair.WriteFiles(cert, key, false); err != nil {
		log.Fatal(err)
	}
	t, err := transport.NewTLS(transport.TLSConfig{Load: transport.CredentialFiles(cert, key, filepath.Join(dir, "ca.crt"))})
	if err != nil {
		log.Fatal(err)
	}
	return t
}

// With TLS, every member proves its name with a certificate. The files may be replaced at any time.
func ExampleConfig_tls() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "certs")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ca, err := certs.NewAuthority(certs.AuthorityOptions{})
	if err != nil {
		log.Fatal(err)
	}
	if err := ca.Pair().WriteFiles(filepath.Join(dir, "ca.crt"), filepath.Join(dir, "ca.key"), false); err != nil {
		log.Fatal(err)
	}

	var seeds []string
	gossipKey := membership.GenerateKey()
	for _, name := range []string{"a", "b"} {
		n, err := node.New(node.Config{
			Name: name, Cluster: "example-tls", Profile: membership.Local, Seeds: seeds,
			TLS: credentials(ca, dir, name), Gossip: node.Gossip{Key: gossipKey},
		})
		if err != nil {
			log.Fatal(err)
		}
		startCtx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		if err := n.Start(startCtx); err != nil {
			log.Fatal(err)
		}
		defer n.Close()
		seeds = []string{n.Addr().String()}
		fmt.Println(name, "sees", n.Members().Names())
	}
	_, err = client.Dial(ctx, seeds[0], client.Config{})
	fmt.Println("a client without a certificate is refused:", err != nil)
	// Output:
	// a sees [a]
	// b sees [a b]
	// a client without a certificate is refused: true
}
