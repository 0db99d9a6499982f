package mux

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// socketPair returns the two ends of a real TCP connection.
func socketPair(t *testing.T) (near, far *net.TCPConn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dialed.Close() })
	return dialed.(*net.TCPConn), accepted.(*net.TCPConn)
}

func TestOnlyAFINIsAnOrderlyClose(t *testing.T) {
	node, client := &Endpoint{cfg: Config{Name: "a"}}, &Endpoint{}
	for closer, want := range map[*Endpoint]bool{node: false, client: true} {
		near, far := socketPair(t)
		closer.closeAbruptly(far)
		_, err := near.Read(make([]byte, 1))
		if got := (&Conn{nc: near}).isOrderlyClose(err); got != want {
			t.Errorf("after the close of %q, a read gets %v, and isOrderlyClose is %v", closer.cfg.Name, err, got)
		}
	}
}

func TestResetThatAWriteHasConsumedIsNoOrderlyClose(t *testing.T) {
	near, far := socketPair(t)
	(&Endpoint{cfg: Config{Name: "a"}}).closeAbruptly(far)
	testkit.Eventually(t, time.Minute, "a write fails", func() bool {
		_, err := near.Write([]byte{0})
		return err != nil
	})
	if _, err := near.Read(make([]byte, 1)); err == io.EOF && (&Conn{nc: near}).isOrderlyClose(err) {
		t.Error("the reset passes for an orderly close")
	}
}
