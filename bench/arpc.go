package main

import (
	"context"
	"crypto/tls"
	"net"
	"sync"

	"github.com/lesismal/arpc"
	"github.com/lesismal/arpc/log"
)

// arpcService is lesismal/arpc with raw bytes and its pools. Unlike the others, it encodes nothing.
var arpcService = service{"arpc", serveARPC, dialARPC}

var silenceARPC = sync.OnceFunc(func() { log.SetLevel(log.LevelNone) })

func serveARPC(ctx context.Context, with setup) (addr string, stop func(), err error) {
	silenceARPC()
	config, err := with.tlsConfig("server")
	if err != nil {
		return "", nil, err
	}
	ln, err := listen(ctx)
	if err != nil {
		return "", nil, err
	}
	if config != nil {
		ln = tls.NewListener(ln, config)
	}
	server := arpc.NewServer()
	server.Handler.EnablePool(true)
	server.Handler.Handle("/echo", func(c *arpc.Context) { _ = c.Write(c.Body()) })
	go func() { _ = server.Serve(ln) }()
	return ln.Addr().String(), func() { _ = ln.Close() }, nil // The server's Stop has a data race with Serve.
}

func dialARPC(ctx context.Context, with setup, addr string) (Peer, error) {
	silenceARPC()
	config, err := with.tlsConfig("client")
	if err != nil {
		return nil, err
	}
	dial := new(net.Dialer).DialContext
	if config != nil {
		dial = (&tls.Dialer{Config: config}).DialContext
	}
	handler := arpc.DefaultHandler.Clone()
	handler.EnablePool(true)
	client, err := arpc.NewClient(func() (net.Conn, error) { return dial(ctx, "tcp", addr) }, handler)
	return arpcPeer{client}, err
}

type arpcPeer struct{ client *arpc.Client }

// Caller implements Peer.
func (p arpcPeer) Caller(body []byte) func() ([]byte, error) {
	return func() (reply []byte, err error) {
		err = p.client.Call("/echo", &body, &reply, drainTimeout)
		return reply, err
	}
}

// Close implements Peer.
func (p arpcPeer) Close() { p.client.Stop() }
