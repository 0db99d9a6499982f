package transport_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"

	"github.com/meshnode/meshnode/transport"
)

// serve answers a call with a greeting, and each message of a stream with that message in capitals.
func serve(in *transport.Incoming) {
	stream := in.Stream()
	if stream == nil {
		_ = in.Reply(transport.CodeOK, nil, fmt.Appendf(nil, "hello, %s", in.Body))
		return
	}
	stream.Accept() // or reject it, with a Reply
	for {
		message, err := stream.Recv()
		if err != nil { // io.EOF after the caller's last message
			break
		}
		if stream.Send(bytes.ToUpper(message)) != nil {
			break
		}
	}
	_ = in.Reply(transport.CodeOK, nil, nil)
}

// A client calls a server, and then streams to it. Both run in one process here.
func Example() {
	ctx := context.Background()

	server, err := transport.NewEndpoint(transport.Config{Name: "server", Handler: transport.HandlerFunc(serve)})
	check(err)
	defer server.Close()
	addr, err := server.Listen(ctx, "127.0.0.1:0")
	check(err)

	client, err := transport.NewEndpoint(transport.Config{})
	check(err)
	defer client.Close()
	conn, err := client.Dial(ctx, addr.String(), "server")
	check(err)

	reply, err := conn.Call(ctx, &transport.Request{Method: "greet", Body: []byte("alice")})
	check(err)
	fmt.Printf("%s\n", reply.Body)

	stream, rejection, err := conn.Open(ctx, &transport.Request{Method: "shout"})
	check(err)
	if stream == nil {
		log.Fatalf("the server rejected the stream with code %d", rejection.Code)
	}
	defer stream.Close()
	for _, word := range []string{"one", "two"} {
		check(stream.Send([]byte(word)))
		answer, err := stream.Recv()
		check(err)
		fmt.Printf("%s\n", answer)
	}
	check(stream.CloseSend())
	if _, err := stream.Recv(); err != io.EOF {
		log.Fatalf("want the end of the stream, got %v", err)
	}
	status, err := stream.Status()
	check(err)
	fmt.Println("ended with code", status.Code)

	// Output:
	// hello, alice
	// ONE
	// TWO
	// ended with code 0
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// A Peer dials on first use. Both sides then shut down gracefully.
func ExamplePeer() {
	ctx := context.Background()
	received := make(chan string, 1)
	handler := transport.HandlerFunc(func(in *transport.Incoming) {
		received <- fmt.Sprintf("%s from %s; one-way: %t", in.Body, in.Peer().Name, in.OneWay())
	})
	server, err := transport.NewEndpoint(transport.Config{Name: "server", Handler: handler})
	check(err)
	defer server.Close()
	addr, err := server.Listen(ctx, "127.0.0.1:0")
	check(err)

	client, err := transport.NewEndpoint(transport.Config{Name: "client"})
	check(err)
	defer client.Close()
	peer := client.Peer("server", addr.String())
	defer peer.Close()
	conn, err := peer.Conn(ctx)
	check(err)
	defer conn.Close()
	fmt.Println("connected to", peer.Name(), conn.RemoteAddr().String() == peer.Addr())

	check(conn.Notify(&transport.Request{Method: "log", Body: []byte("hello")}))
	fmt.Println(<-received)
	_, err = conn.Call(ctx, &transport.Request{Method: "log", Body: make([]byte, conn.MaxBody()+1)})
	fmt.Println("too large, and so unsent:", transport.IsUnsent(err))

	peer.Retire(ctx)
	server.Drain(ctx)

	// Output:
	// connected to server true
	// hello from client; one-way: true
	// too large, and so unsent: true
}
