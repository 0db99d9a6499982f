package socket

import (
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// The end of a client is seen behind what it has sent last, and after a deadline.
func TestLook(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, c := range []struct {
		sends string
		ends  bool
		want  Sight
	}{{"", false, Quiet}, {"x", false, HasData}, {"", true, Gone}, {"x", true, Gone}} {
		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetReadDeadline(time.Unix(1, 0))
		_, _ = io.WriteString(client, c.sends)
		if c.ends {
			_ = client.Close()
		}
		testkit.Eventually(t, 20*time.Second, fmt.Sprintf("%+v", c), func() bool { return Look(conn) == c.want })
	}
}
