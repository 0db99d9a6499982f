package mtls_test

import (
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/mtls"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, time.Second)) }

// stuck is a stream on which writes hang until Close, once the test tells it to.
type stuck struct {
	net.Conn
	hang   atomic.Bool
	once   sync.Once
	closed chan struct{}
}

func (s *stuck) Write(b []byte) (int, error) {
	if s.hang.Load() {
		<-s.closed
		return 0, net.ErrClosed
	}
	return s.Conn.Write(b)
}

func (s *stuck) Close() error {
	s.once.Do(func() { close(s.closed) })
	return s.Conn.Close()
}

// TestCloseTimeout checks that a peer that does not read cannot delay the end of a TLS stream.
func TestCloseTimeout(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		ca := testca.New(t)
		x := testca.TLS(t, ca.Credentials(t, "a"))
		near, far := memnet.Pair(64 << 10)
		served := make(chan net.Conn)
		go func() {
			nc, err := mtls.Server(x, far, time.Minute)
			if err != nil {
				t.Error(err)
			}
			served <- nc
		}()
		raw := &stuck{Conn: near, closed: make(chan struct{})}
		s, err := mtls.Client(t.Context(), x, raw, mtls.ClientConfig(x, mtls.ProtoMesh))
		if err != nil {
			t.Fatal(err)
		}
		server := <-served
		raw.hang.Store(true)
		start := time.Now()
		_ = s.Close()
		same(t, "Close took", time.Since(start), time.Second)
		_ = server.Close()
	})
}
