package membership_test

import (
	"bytes"
	"testing"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/transport"
)

func TestHandlerMayKeepRequests(t *testing.T) {
	const calls = 8
	kept := make(chan []byte, calls)
	keep := transport.HandlerFunc(func(in *transport.Incoming) {
		kept <- in.Body
		_ = in.Reply(transport.CodeOK, nil, nil)
	})
	alice, err := membership.Join(t.Context(), membership.Config{Name: "alice", Bind: "127.0.0.1:0", Profile: membership.Local, Handler: keep})
	if err != nil {
		t.Fatal(err)
	}
	defer alice.Stop()
	conn, err := alice.Endpoint().Dial(t.Context(), alice.Addr().String(), "alice")
	if err != nil {
		t.Fatal(err)
	}
	for i := range byte(calls) {
		if _, err := conn.Call(t.Context(), &transport.Request{Method: "keep", Body: []byte{i}}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range byte(calls) {
		if body := <-kept; !bytes.Equal(body, []byte{i}) {
			t.Errorf("request %d has become %v", i, body)
		}
	}
}
