package rpc_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// startServing starts a node that is a cluster of its own, and serves one method.
func startServing(m rpc.Method[string, string], fn func(context.Context, *string) (*string, error), cfg node.Config) *node.Node {
	cfg.Name, cfg.Cluster = "a", "example-rpc"
	n, err := node.New(cfg)
	if err != nil {
		log.Fatal(err)
	}
	m.Handle(n, fn)
	startCtx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		log.Fatal(err)
	}
	return n
}

// An error has the same code on both sides. Detail carries machine-readable data.
func ExampleErrorf() {
	buy := rpc.NewMethod[string, string]("shop.Buy")
	n := startServing(buy, func(_ context.Context, item *string) (*string, error) {
		err := rpc.Errorf(rpc.FailedPrecondition, "%s is sold out", *item)
		err.Detail = []byte("coffee")
		return nil, err
	}, node.Config{})
	defer n.Close()

	item := "tea"
	_, err := buy.Call(context.Background(), n, &item)
	fmt.Println(err)
	fmt.Println(errors.Is(err, rpc.FailedPrecondition), errors.Is(err, rpc.NotFound))
	fmt.Printf("buy %s instead\n", rpc.AsError(err).Detail)
	// Output:
	// FailedPrecondition: tea is sold out
	// true false
	// buy coffee instead
}

// A call that was provably not executed may be made again, even if it must not happen twice.
func ExampleNotExecuted() {
	ctx := context.Background()
	pay := rpc.NewMethod[string, string]("shop.Pay")
	n := startServing(pay, func(_ context.Context, bill *string) (*string, error) {
		return nil, rpc.Errorf(rpc.Internal, "the printer failed after %s was paid", *bill)
	}, node.Config{})
	defer n.Close()

	bill := "bill 17"
	_, err := pay.Call(ctx, n, &bill, rpc.Peer("b"))
	fmt.Println(rpc.NotExecuted(err), err)
	_, err = pay.Call(ctx, n, &bill, rpc.Peer("a"))
	fmt.Println(rpc.NotExecuted(err), err)
	// Output:
	// true Unavailable: no live member is called "b"
	// false Internal: the printer failed after bill 17 was paid
}

// The context of a handler is canceled when the caller's deadline expires.
func ExampleTimeout() {
	search := rpc.NewMethod[string, string]("index.Search")
	n := startServing(search, func(ctx context.Context, _ *string) (*string, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}, node.Config{})
	defer n.Close()

	_, err := search.Call(context.Background(), n, nil, rpc.Timeout(10*time.Millisecond))
	fmt.Println(errors.Is(err, context.DeadlineExceeded))
	// Output: true
}

// Metadata is sent with the request. The handler finds it in the Info of its context.
func ExampleWithMetadata() {
	greet := rpc.NewMethod[string, string]("greeter.Greet")
	n := startServing(greet, func(ctx context.Context, name *string) (*string, error) {
		info, _ := rpc.InfoFrom(ctx)
		text := "hello " + *name
		if info.Metadata["language"] == "de" {
			text = "hallo " + *name
		}
		return &text, nil
	}, node.Config{})
	defer n.Close()

	name := "alice"
	reply, err := greet.Call(context.Background(), n, &name, rpc.WithMetadata("language", "de"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*reply)
	// Output: hallo alice
}

// This node renders one page at a time. A call that gets no slot in time is rejected, and has not run.
func ExampleConcurrency() {
	ctx := context.Background()
	render := rpc.NewMethod[string, string]("pages.Render", rpc.Concurrency(1))
	running, finish := make(chan bool), make(chan bool)
	n := startServing(render, func(_ context.Context, page *string) (*string, error) {
		running <- true
		<-finish
		return page, nil
	}, node.Config{Calls: rpc.CallPolicy{Retries: rpc.Off}})
	defer n.Close()

	go render.Call(ctx, n, new("long"))
	<-running
	_, err := render.Call(ctx, n, new("index"))
	fmt.Println(rpc.CodeOf(err), rpc.NotExecuted(err))
	close(finish)
	// Output: ResourceExhausted true
}

// A handler that cannot serve its key now refuses the call, which is then sent again to the owner.
// Here that is still the same node, which has its lease by then.
func ExampleInfo_SetRefused() {
	leased := false // a real app would ask its lease store
	enter := rpc.NewMethod[string, string]("room.Enter")
	n := startServing(enter, func(ctx context.Context, name *string) (*string, error) {
		info, _ := rpc.InfoFrom(ctx)
		if !leased {
			fmt.Println("refused")
			leased = true
			info.SetRefused()
			return nil, fmt.Errorf("another node has the lease of %s", info.Key())
		}
		text := *name + " is in the " + info.Key()
		return &text, nil
	}, node.Config{})
	defer n.Close()

	name := "alice"
	reply, err := enter.Call(context.Background(), n, &name, rpc.Key("lobby"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*reply)
	// Output:
	// refused
	// alice is in the lobby
}

// A client interceptor sees every call that a node makes. This one adds a token to it.
func ExampleClientInterceptor() {
	greet := rpc.NewMethod[string, string]("greeter.Greet")
	sign := func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
		call.SetMetadata("token", "secret")
		err := next(ctx, call)
		fmt.Println(call.Spec.Name(), "answered by", call.Peer)
		return err
	}
	n := startServing(greet, func(ctx context.Context, _ *string) (*string, error) {
		info, _ := rpc.InfoFrom(ctx)
		fmt.Println("token:", info.Metadata["token"])
		return nil, nil
	}, node.Config{Interceptors: node.Interceptors{Client: []rpc.ClientInterceptor{sign}}})
	defer n.Close()

	if _, err := greet.Call(context.Background(), n, nil); err != nil {
		log.Fatal(err)
	}
	// Output:
	// token: secret
	// greeter.Greet answered by a
}

// A server interceptor sees every call that a node serves. This one refuses calls without a token.
func ExampleServerInterceptor() {
	ctx := context.Background()
	greet := rpc.NewMethod[string, string]("greeter.Greet")
	check := func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
		if info.Method == greet.Name() && info.Metadata["token"] != "secret" {
			return nil, rpc.Errorf(rpc.Unauthenticated, "%s needs a token", info.Method)
		}
		return next(ctx, req)
	}
	n := startServing(greet, func(_ context.Context, name *string) (*string, error) {
		text := "hello " + *name
		return &text, nil
	}, node.Config{Interceptors: node.Interceptors{Server: []rpc.ServerInterceptor{check}}})
	defer n.Close()

	name := "alice"
	_, err := greet.Call(ctx, n, &name)
	fmt.Println(err)
	reply, err := greet.Call(ctx, n, &name, rpc.WithMetadata("token", "secret"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*reply)
	// Output:
	// Unauthenticated: greeter.Greet needs a token
	// hello alice
}

// A gateway knows the name of a method, but not its types. It sends and receives msgpack.
func ExampleCaller() {
	greet := rpc.NewMethod[string, string]("greeter.Greet")
	n := startServing(greet, func(_ context.Context, name *string) (*string, error) {
		text := "hello " + *name
		return &text, nil
	}, node.Config{})
	defer n.Close()

	spec := rpc.NewMethod[[]byte, []byte]("greeter.Greet").Spec()
	body, err := rpc.Encode(nil, "alice")
	if err != nil {
		log.Fatal(err)
	}
	call := &rpc.Call{Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: "alice"}, Req: &body}
	if err := n.Invoke(context.Background(), call); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%q\n", *call.Reply.(*[]byte))
	// Output: "\xabhello alice"
}

// WithInfo makes the context of a handler, so that a test can call the handler without a node.
func ExampleWithInfo() {
	whoami := func(ctx context.Context, _ *string) (*string, error) {
		info, _ := rpc.InfoFrom(ctx)
		return &info.Caller.Name, nil
	}
	ctx, _ := rpc.WithInfo(context.Background(), rpc.Info{Caller: rpc.Identity{Name: "alice"}}, "")
	name, err := whoami(ctx, nil)
	fmt.Println(*name, err)
	// Output: alice <nil>
}

// counted is a RawStream that counts the messages that it receives.
type counted struct {
	rpc.RawStream
	received *int
}

func (c counted) Recv() ([]byte, error) {
	msg, err := c.RawStream.Recv()
	if err == nil {
		*c.received++
	}
	return msg, err
}

// An interceptor can replace a stream by one that watches the messages.
func ExampleRawStream() {
	ctx := context.Background()
	received := 0
	count := func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
		err := next(ctx, call)
		if call.Stream != nil {
			call.Stream = counted{call.Stream, &received}
		}
		return err
	}
	ticks := rpc.NewStream[struct{}, int]("clock.Ticks")
	n, err := node.New(node.Config{
		Name: "a", Cluster: "example-rpc", Interceptors: node.Interceptors{Client: []rpc.ClientInterceptor{count}},
	})
	if err != nil {
		log.Fatal(err)
	}
	ticks.Handle(n, func(_ context.Context, s *rpc.ServerStream[struct{}, int]) error {
		for i := range 3 {
			if err := s.Send(&i); err != nil {
				return err
			}
		}
		return nil
	})
	startCtx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	s, err := ticks.Open(ctx, n)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()
	for tick, err := range s.All() {
		fmt.Println(*tick, err)
	}
	fmt.Println("received", received)
	// Output:
	// 0 <nil>
	// 1 <nil>
	// 2 <nil>
	// received 3
}
