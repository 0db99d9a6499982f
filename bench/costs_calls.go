//go:build unix

package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"strconv"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/bench/pb"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// keys are made once, so that choosing one costs no time.
var keys = func() (all [1024]string) {
	for i := range all {
		all[i] = "key-" + strconv.Itoa(i)
	}
	return all
}()

func keyOf(i int) string { return keys[i%len(keys)] }

// pageCalls returns the operation that calls echoPage. Its unit is a call, or with perByte a byte of text.
func pageCalls(c rpc.Caller, s shape, perByte bool) operation {
	pages := s.pages()
	return func(ctx context.Context, i int) (int, error) {
		req := pages[i%variants]
		reply, err := echoPage.Call(ctx, c, req, rpc.Key(keyOf(i)))
		switch {
		case err != nil:
			return 0, err
		case perByte:
			return len(req.Text), checkEcho(req.size(), reply.size())
		}
		return 1, checkEcho(req.size(), reply.size())
	}
}

func meshCalls(s shape, callers int, perByte bool) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		n, all, err := l.mesh(ctx, 1)
		if err != nil {
			return 0, err
		}
		return l.cost(ctx, callers, all.pids, pageCalls(n, s, perByte))
	}
}

func longReplies(callers int) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		n, all, err := l.mesh(ctx, 1)
		if err != nil {
			return 0, err
		}
		return l.cost(ctx, callers, all.pids, func(ctx context.Context, i int) (int, error) {
			reply, err := readText.Call(ctx, n, new(maxReadText), rpc.Key(keyOf(i)))
			if err != nil {
				return 0, err
			}
			return 1, checkEcho(maxReadText, reply.size())
		})
	}
}

func contactCalls(s shape, callers int) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		all, err := l.spawn(ctx, meshTypedService, 2)
		if err != nil {
			return 0, err
		}
		c, err := client.Dial(ctx, all.addrs[1], client.Config{Cluster: "bench", ContactOnly: true})
		if err != nil {
			return 0, err
		}
		defer c.Close()
		return l.cost(ctx, callers, all.pids, pageCalls(c, s, false))
	}
}

func protoCalls(s shape) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		n, all, err := l.mesh(ctx, 1)
		if err != nil {
			return 0, err
		}
		pages := s.protoPages()
		return l.cost(ctx, forLarge, all.pids, func(ctx context.Context, i int) (int, error) {
			reply, err := echoProto.Call(ctx, n, pages[i%variants], rpc.Key(keyOf(i)))
			return 1, cmp.Or(err, checkEcho(protoSize(pages[i%variants]), protoSize(reply)))
		})
	}
}

func grpcCalls(s shape, callers int) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		conn, all, err := l.grpc(ctx)
		if err != nil {
			return 0, err
		}
		pages := s.protoPages()
		return l.cost(ctx, callers, all.pids, func(ctx context.Context, i int) (int, error) {
			reply := new(pb.Page)
			err := conn.Invoke(ctx, "/bench.Pages/Echo", pages[i%variants], reply)
			return 1, cmp.Or(err, checkEcho(protoSize(pages[i%variants]), protoSize(reply)))
		})
	}
}

// msgpackCalls is a minimal client of MessagePack-RPC, on the library that its users would take.
func msgpackCalls(s shape) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		all, err := l.spawn(ctx, meshTypedService, 1)
		if err != nil {
			return 0, err
		}
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", all.addrs[0])
		if err != nil {
			return 0, err
		}
		defer conn.Close()
		out := bufio.NewWriter(conn)
		encoder := msgpack.NewEncoder(out)
		encoder.SetCustomStructTag("json")
		decoder := msgpack.NewDecoder(conn)
		decoder.SetCustomStructTag("json")
		pages := s.pages()
		return l.cost(ctx, 1, all.pids, func(_ context.Context, i int) (int, error) {
			var response struct {
				_msgpack struct{} `msgpack:",as_array"` //nolint:unused // The library reads its tag.
				Type, ID uint32
				Failure  any
				Reply    page
			}
			req := pages[i%variants]
			if err := cmp.Or(encoder.Encode([]any{0, uint32(i), echoPage.Name(), []any{req}}), out.Flush()); err != nil {
				return 0, err
			}
			if err := decoder.Decode(&response); err != nil || response.Failure != nil {
				return 0, fmt.Errorf("the call has failed: %v, %v", err, response.Failure)
			}
			return 1, checkEcho(req.size(), response.Reply.size())
		})
	}
}

// The unit of the following streams is a message.

func meshStreams(s shape, callers int) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		n, all, err := l.mesh(ctx, 1)
		if err != nil {
			return 0, err
		}
		pages := s.pages()
		return l.cost(ctx, callers, all.pids, func(ctx context.Context, i int) (count int, _ error) {
			stream, err := repeatPages.Open(ctx, n, rpc.Key(keyOf(i)))
			if err != nil {
				return 0, err
			}
			defer stream.Close()
			if err := stream.Send(pages[i%variants]); err != nil {
				return 0, err
			}
			return countPages(stream.All(), pages[i%variants])
		})
	}
}

func follows(s shape) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		n, all, err := l.mesh(ctx, 1)
		if err != nil {
			return 0, err
		}
		pages := s.pages()
		return l.cost(ctx, forLarge, all.pids, func(ctx context.Context, i int) (int, error) {
			req := pages[i%variants]
			return countPages(repeatPages.Follow(ctx, n, keyOf(i), func(*page) *page { return req }), req)
		})
	}
}

func countPages(messages func(func(*page, error) bool), req *page) (count int, _ error) {
	for p, err := range messages {
		if err != nil {
			return 0, err
		}
		if err := checkEcho(req.size(), p.size()); err != nil {
			return 0, err
		}
		count++
	}
	return count, checkEcho(int(req.Repeat), count)
}

func grpcStreams(s shape, callers int) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		conn, all, err := l.grpc(ctx)
		if err != nil {
			return 0, err
		}
		pages := s.protoPages()
		return l.cost(ctx, callers, all.pids, func(ctx context.Context, i int) (count int, _ error) {
			req := pages[i%variants]
			stream, err := conn.NewStream(ctx, &grpcPages.Streams[0], "/bench.Pages/Repeat")
			if err == nil {
				err = stream.SendMsg(req)
			}
			for ; err == nil; count++ {
				p := new(pb.Page)
				if err = stream.RecvMsg(p); err == io.EOF {
					return count, checkEcho(int(req.Repeat), count)
				} else if err == nil {
					err = checkEcho(protoSize(req), protoSize(p))
				}
			}
			return 0, err
		})
	}
}
