package mux

import (
	"bytes"
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/wire"
)

// raw is the far end of a connection, on which the test writes the bytes itself.
type raw struct {
	testing.TB
	nc     net.Conn
	frames frameReader
}

func newRaw(t testing.TB, nc net.Conn) *raw {
	_ = nc.SetDeadline(time.Now().Add(waitTimeout))
	return &raw{t, nc, frameReader{r: nc, limit: wire.MaxFrame}}
}

// raw opens a connection to a host and sends nothing yet.
func (l *harness) raw(h *host) *raw {
	l.Helper()
	nc, err := l.net.Dial(context.Background(), h.addr)
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(func() { _ = nc.Close() })
	return newRaw(l, nc)
}

// rawClient opens a connection to a host and exchanges hellos as a client.
func (l *harness) rawClient(h *host) *raw {
	l.Helper()
	return l.rawClientWith(h, &wire.Hello{Version: wire.Version, Window: defaultWindow, ConnWindow: defaultConnWindow})
}

// rawClientWith is like rawClient, with the given hello.
func (l *harness) rawClientWith(h *host, hello *wire.Hello) *raw {
	l.Helper()
	r := l.raw(h)
	r.write(helloFrame([]byte(wire.Preface), hello))
	if _, head, _ := r.next(); head.Kind != wire.KindHello {
		l.Fatalf("rawClient with %v", head.Kind)
	}
	return r
}

// rawHost listens, and answers the hello of one client with mine. accepted delivers that
// connection.
func (l *harness) rawHost(mine wire.Hello) (addr string, accepted <-chan *raw) {
	l.Helper()
	ln, err := l.net.Listen(context.Background(), "127.0.0.1:0")
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(func() { _ = ln.Close() })
	ch := make(chan *raw, 1)
	go func() {
		nc, err := ln.Accept()
		if err != nil {
			return
		}
		if n, ok := l.net.(*tlsNet); ok {
			if nc, err = mtls.Server(n.of(mine.Name), nc, waitTimeout); err != nil {
				l.Errorf("TLS: %v", err)
				return
			}
		}
		l.Cleanup(func() { _ = nc.Close() })
		r := newRaw(l, nc)
		if _, err := readPreface(nc); err != nil {
			l.Errorf("the client's hello: %v", err)
		}
		r.write(helloFrame(nil, &mine))
		ch <- r
	}()
	return ln.Addr().String(), ch
}

// rawPair returns a client's connection and its raw far end.
func (l *harness) rawPair(cfg Config) (*Conn, *raw) {
	l.Helper()
	addr, accepted := l.rawHost(wire.Hello{
		Version: wire.Version, Name: "raw", Cluster: "test", Window: defaultWindow, ConnWindow: defaultConnWindow,
	})
	c, err := l.endpoint(cfg).Dial(context.Background(), addr, "raw")
	if err != nil {
		l.Fatal(err)
	}
	return c, receive(l, "connection", accepted)
}

func (r *raw) write(b []byte) {
	r.Helper()
	if _, err := r.nc.Write(b); err != nil {
		r.Errorf("raw write: %v", err)
	}
}

// frame returns the bytes that build appends, with their length in front.
func frame(build func([]byte) []byte) []byte {
	buf, at := wire.Begin(nil)
	return wire.End(build(buf), at)
}

// send writes one frame.
func (r *raw) send(build func([]byte) []byte) {
	r.Helper()
	r.write(frame(build))
}

// sendCall writes a call without meta.
func (r *raw) sendCall(id uint64, method string) {
	r.Helper()
	r.send(func(b []byte) []byte { return appendRequest(b, wire.KindCall, id, method, nil) })
}

// next reads one frame.
func (r *raw) next() (frame []byte, h wire.Header, body string) {
	r.Helper()
	frame, err := r.frames.next()
	if err != nil {
		r.Fatalf("raw read: %v", err)
	}
	frame = bytes.Clone(frame)
	b, err := wire.Parse(frame, &h)
	if err != nil {
		r.Fatalf("raw read of % x: %v", frame, err)
	}
	return frame, h, string(b)
}

// refusal reads frames up to a goaway and checks that the stream closes. It returns the goaway's
// error.
func (r *raw) refusal() error {
	r.Helper()
	for {
		_, h, body := r.next()
		if h.Kind != wire.KindGoAway {
			continue
		}
		r.ended()
		_ = r.nc.Close()
		return connerr.FromCode(h.Code, body)
	}
}

// ended fails the test unless the other side has closed the stream.
func (r *raw) ended() {
	r.Helper()
	for {
		_, err := r.frames.next()
		if err == nil {
			continue
		}
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() {
			r.Errorf("the stream goes on: %v", err)
		}
		return
	}
}

// closeWrite half-closes nc, if it supports that.
func closeWrite(nc net.Conn) {
	if half, ok := nc.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
}

// appendRequest appends the header of a call, open or notify frame. m may be nil.
func appendRequest(dst []byte, k wire.Kind, id uint64, method string, m *wire.Meta) []byte {
	if m == nil {
		m = &wire.Meta{Partition: wire.NoPartition}
	}
	return wire.AppendRequest(dst, k, id, method, m, m.Timeout, m.Length)
}
