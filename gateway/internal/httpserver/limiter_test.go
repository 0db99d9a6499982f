package httpserver

import (
	"container/list"
	"net"
	"net/http"
	"testing"

	"github.com/meshnode/meshnode/internal/observability/metrics"
)

// net/http reports the end of an evicted connection later, and may first report that it is active or idle.
func TestEvictedConnectionsDoNotDisplaceNewOnes(t *testing.T) {
	c := &connLimiter{limit: 2, displaced: new(metrics.Counter), open: map[net.Conn]*list.Element{}}
	for range 10 {
		nc, _ := net.Pipe()
		displaced := c.update(nc, http.StateNew)
		if displaced == nc {
			t.Fatal("a new connection was closed")
		}
		c.update(displaced, http.StateIdle)
		c.EvictIdle()
	}
	if c.Len() != 0 {
		t.Errorf("%d connections count", c.Len())
	}
}
