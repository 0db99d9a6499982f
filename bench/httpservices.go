package main

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"strconv"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/node"
)

// These services speak HTTP, and so have no client of their own.
var (
	// httpService does what the gateway and echoPage do together, with the standard library. It is also the app of the proxies.
	httpService = service{name: "http", serve: func(ctx context.Context, _ setup) (string, func(), error) {
		mux := http.NewServeMux()
		mux.HandleFunc("POST /v1/call/{method}", echoJSON)
		download := bytes.Repeat([]byte("x"), downloadBytes)
		mux.HandleFunc("GET /download", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(len(download)))
			_, _ = w.Write(download)
		})
		return serveHTTP(ctx, func(l net.Listener) error { return http.Serve(l, mux) })
	}}

	// gatewayService is a node that owns no key, so that it forwards every call.
	gatewayService = service{name: "gateway", serve: func(ctx context.Context, with setup) (string, func(), error) {
		n, err := node.New(node.Config{Name: with.Name, Cluster: "bench", Seeds: with.Seeds, Join: node.Join{MinMembers: 2}})
		if err != nil {
			return "", nil, err
		}
		g := gateway.New(n, gateway.Config{})
		if err := n.Start(ctx); err != nil {
			return "", nil, err
		}
		return serveHTTP(ctx, func(l net.Listener) error { return g.Serve(ctx, l, g, nil) })
	}}
)

const downloadBytes = 1 << 20

func echoJSON(w http.ResponseWriter, r *http.Request) {
	var p page
	if err := json.NewDecoder(r.Body).Decode(&p); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(&p)
}

func serveHTTP(ctx context.Context, serve func(net.Listener) error) (addr string, stop func(), err error) {
	l, err := listen(ctx)
	if err != nil {
		return "", nil, err
	}
	go func() { _ = serve(l) }() // fails when stop closes the listener
	return l.Addr().String(), func() { _ = l.Close() }, nil
}
