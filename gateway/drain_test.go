package gateway_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// A draining gateway closes the event stream of a GET, and completes that of a POST.
func TestDrainCompletesPOSTStreams(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, finish := testgateway.New(t, 1, gateway.Config{}), make(chan struct{})
		rpc.NewStream[testgateway.Item, testgateway.Item]("cart.Slow").Handle(l.Members[0], func(ctx context.Context, _ *rpc.ServerStream[testgateway.Item, testgateway.Item]) error {
			select {
			case <-finish:
			case <-ctx.Done():
			}
			return ctx.Err()
		})
		at := testgateway.OnLoopback(l.Listen("gateway"))
		ctx, drain := context.WithCancel(t.Context())
		served := make(chan error, 1)
		go func() { served <- gateway.New(l.Members[0], gateway.Config{}).Serve(ctx, at, nil, nil) }()
		open := func(method string) io.Reader {
			r, _ := http.NewRequest(method, "http://"+at.Addr().String()+"/v1/stream/cart.Slow?key=k", nil)
			r.Header.Set("Sec-Fetch-Site", "same-origin")
			resp, err := l.Client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = resp.Body.Close() })
			return resp.Body
		}
		get, post := open("GET"), open("POST")
		drain()
		if text, _ := io.ReadAll(get); strings.Contains(string(text), "event: end") {
			t.Errorf("GET: %s", text)
		}
		close(finish)
		if text, err := io.ReadAll(post); err != nil || !strings.Contains(string(text), "event: end") {
			t.Errorf("POST: %s, %v", text, err)
		}
		if err := testkit.Await(t, testgateway.Timeout, "Serve returns", served); err != nil {
			t.Error(err)
		}
	})
}

// Nothing after a malformed body is served, whether or not the handler reads that body.
func TestNoRequestAfterMalformedBody(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		for _, path := range []string{"/v1/call/mesh.Echo?key=k", "/nothing"} {
			for _, body := range []string{"0\r\nbad\r\n", "0\r\n\n", "2\n{}\r\n0\r\n\r\n", "2\r\n{}\n0\r\n\r\n", "zz\r\n"} {
				nc := dial(l)
				_, _ = io.WriteString(nc, "POST "+path+" HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"+body+
					"GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\nGET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
				if all, _ := io.ReadAll(bufio.NewReader(nc)); strings.Contains(string(all), "ready\n") {
					t.Errorf("%s with %q:\n%s", path, body, all)
				}
			}
		}
	})
}

func TestMeshHeadersArePercentEncoded(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		const encoded = "k%C3%A4se%20100%25"
		got := testgateway.Decoded[testgateway.Basket](t, l.Send("POST", l.URLs[0]+"/v1/call/cart.Add?key="+encoded, "{}", "Mesh-Key", encoded, "Mesh-Meta-Shop", encoded))
		if got.Key != "käse 100%" || got.Meta["shop"] != got.Key {
			t.Errorf("%+v", got)
		}
		if got := l.Send("POST", l.URLs[0]+"/v1/call/cart.Add", "{}", "Mesh-Key", "100%"); got.StatusCode != 400 {
			t.Errorf("a bare %%: %s", got.Status)
		}
	})
}
