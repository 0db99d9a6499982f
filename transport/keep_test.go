package transport_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/wire"
)

// keptSizes has a size in bytes for each kind of buffer: a small frame, a pooled one, a read buffer, and parts.
var keptSizes = []int{20, 6 << 10, 60 << 10, 300 << 10}

const keptCalls = 8

// connect returns a connection to an endpoint that has the handler.
func connect(t *testing.T, handler transport.HandlerFunc) *transport.Conn {
	t.Helper()
	network := testcluster.New(t, node.New, nil).Net
	server, errServer := transport.NewEndpoint(transport.Config{Name: "server", Network: network.Network("server"), Handler: handler})
	client, errClient := transport.NewEndpoint(transport.Config{Network: network.Network("client")})
	if err := errors.Join(errServer, errClient); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	t.Cleanup(client.Close)
	addr, err := server.Listen(t.Context(), network.Machine("server").Addr().String()+":7000")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := client.Dial(t.Context(), addr.String(), "server")
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// numbered returns a request whose method, metadata and body all follow from a number.
func numbered(number byte, size int) *transport.Request {
	return &transport.Request{
		Method: string('a' + rune(number)),
		Meta:   wire.Meta{User: []wire.Pair{{Key: []byte("number"), Value: []byte{number}}}},
		Body:   bytes.Repeat([]byte{number}, size),
	}
}

func matches(want *transport.Request, meta *wire.Meta, body []byte) bool {
	return meta != nil && len(meta.User) == 1 && bytes.Equal(meta.User[0].Value, want.Meta.User[0].Value) && bytes.Equal(body, want.Body)
}

func TestRequestsAndRepliesMayBeKept(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		requests := make(chan *transport.Incoming, keptCalls)
		conn := connect(t, func(in *transport.Incoming) {
			_ = append(in.Method, "overwrites nothing"...)
			requests <- in
			_ = in.Reply(transport.CodeOK, &wire.Meta{User: in.Meta.User}, in.Body)
		})
		for _, size := range keptSizes {
			var replies []*transport.Reply
			for number := range byte(keptCalls) {
				req := numbered(number, size)
				if number%2 == 1 {
					req.Into = new([]byte)
				}
				reply, err := conn.Call(t.Context(), req)
				if err != nil {
					t.Fatal(err)
				}
				reply.Release()
				replies = append(replies, reply)
			}
			for number, reply := range replies {
				want := numbered(byte(number), size)
				if in := <-requests; string(in.Method) != want.Method || !matches(want, in.Meta, in.Body) {
					t.Errorf("request %d of %d bytes has changed", number, size)
				} else if cap(in.Body) > 2*size+64 {
					t.Errorf("a request of %d bytes keeps a buffer of %d", size, cap(in.Body))
				}
				if !matches(want, reply.Meta, reply.Body) {
					t.Errorf("reply %d of %d bytes has changed", number, size)
				}
			}
		}
	})
}

func TestStreamMessagesMayBeKept(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		atServer := make(chan []byte, keptCalls)
		conn := connect(t, func(in *transport.Incoming) {
			for msg, err := in.Stream().Recv(); err == nil; msg, err = in.Stream().Recv() {
				atServer <- msg
				_ = in.Stream().Send(msg)
			}
		})
		stream, _, err := conn.Open(t.Context(), &transport.Request{Method: "echo"})
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		for _, size := range keptSizes {
			var atCaller [][]byte
			for number := range byte(keptCalls) {
				sendErr := stream.Send(numbered(number, size).Body)
				msg, err := stream.Recv()
				if err = errors.Join(sendErr, err); err != nil {
					t.Fatal(err)
				}
				atCaller = append(atCaller, msg)
			}
			for number, msg := range atCaller {
				want := numbered(byte(number), size).Body
				if !bytes.Equal(<-atServer, want) {
					t.Errorf("the server's message %d of %d bytes has changed", number, size)
				}
				if !bytes.Equal(msg, want) {
					t.Errorf("the caller's message %d of %d bytes has changed", number, size)
				}
			}
		}
	})
}

// The final reply of a stream is its rejection, or else its status.
func TestFinalRepliesOfStreamsMayBeKept(t *testing.T) {
	const size = 20
	testcluster.Run(t, func(t *testing.T) {
		conn := connect(t, func(in *transport.Incoming) {
			if in.Body[0]%2 == 1 {
				in.Stream().Accept()
			}
			_ = in.Reply(1, &wire.Meta{User: in.Meta.User}, in.Body)
		})
		var replies []*transport.Reply
		for number := range byte(keptCalls) {
			stream, reply, err := conn.Open(t.Context(), numbered(number, size))
			if stream != nil {
				if _, err = stream.Recv(); err == io.EOF {
					reply, err = stream.Status()
				}
				stream.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
			reply.Release()
			replies = append(replies, reply)
		}
		for number, reply := range replies {
			if reply.Code != 1 || !matches(numbered(byte(number), size), reply.Meta, reply.Body) {
				t.Errorf("reply %d has changed", number)
			}
		}
	})
}

func TestStreamThatSucceedsWithoutAcceptingSaysSo(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		conn := connect(t, func(in *transport.Incoming) { _ = in.Reply(transport.CodeOK, nil, nil) })
		_, reply, err := conn.Open(t.Context(), &transport.Request{Method: "end"})
		if err != nil || reply.Code == transport.CodeOK || !bytes.Contains(reply.Meta.Message, []byte("without accepting")) {
			t.Errorf("got %+v, %v", reply, err)
		}
	})
}
