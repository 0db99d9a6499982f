// Kubernetes is a service with an embedded node, for the manifest greeter.yaml.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

var hello = rpc.NewMethod[string, string]("greeter.Hello", rpc.Idempotent())

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	n, err := newNode()
	if err != nil {
		return err
	}
	hello.Handle(n, func(_ context.Context, name *string) (*string, error) {
		return new(fmt.Sprintf("hello %s, from %s", *name, n.Name())), nil
	})

	// The probes must answer while the node joins.
	server := &http.Server{Addr: ":8080", Handler: routes(n), ReadHeaderTimeout: 10 * time.Second}
	go func() {
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()
	n.OnDrain(func(ctx context.Context) { _ = server.Shutdown(ctx) }) // The process exits after a timeout anyway.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	return n.Run(ctx)
}

func newNode() (*node.Node, error) {
	logger := zerolog.New(os.Stderr).Level(zerolog.InfoLevel)
	credentials, err := transport.NewTLS(transport.TLSConfig{
		Load:       transport.CredentialFiles("/tls/tls.crt", "/tls/tls.key", "/trust/ca.crt"),
		Identities: map[string]string{"greeter.example.com": "node", "cn:operator": "admin"},
		Logger:     logger,
	})
	if err != nil {
		return nil, err
	}
	key, err := membership.ParseKey(strings.TrimSpace(os.Getenv("GOSSIP_KEY")))
	if err != nil {
		return nil, fmt.Errorf("GOSSIP_KEY: %w", err)
	}
	return node.New(node.Config{
		Name:      os.Getenv("POD_NAME"),
		Cluster:   "greeter",
		Bind:      ":7101",
		Advertise: net.JoinHostPort(os.Getenv("POD_IP"), "7101"),
		Seeds:     []string{"greeter-peers:7101"},
		Join:      node.Join{MinMembers: 2}, // a majority of the replicas
		TLS:       credentials,
		Gossip:    node.Gossip{Key: key},
		Limits:    node.Limits{ShutdownDelay: 5 * time.Second},
		Logger:    logger,
	})
}

func routes(n *node.Node) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if healthy, why := n.Healthy(); !healthy {
			http.Error(w, why, http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET /hello/{name}", func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		greeting, err := hello.Call(r.Context(), n, &name, rpc.Key(name))
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintln(w, *greeting)
	})
	return mux
}
