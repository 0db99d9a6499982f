//go:build process && linux

package proxy

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// upgradeEchoApp starts an app that accepts an HTTP upgrade and then echoes its input.
func upgradeEchoApp(t *testing.T) (url string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				buf := make([]byte, 1<<10)
				n, _ := conn.Read(buf)
				if !bytes.Contains(buf[:n], []byte("Upgrade: echo")) {
					return
				}
				_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
				for n, err = conn.Read(buf); err == nil; n, err = conn.Read(buf) {
					_, _ = conn.Write(buf[:n])
				}
			}()
		}
	}()
	return "http://" + l.Addr().String()
}

// TestProxyIdle opens thousands of upgraded connections through one of two nodes, and measures the
// memory per idle connection on both.
func TestProxyIdle(t *testing.T) {
	const sockets = 5000
	c := fixture.NewCluster(t, fixture.Config{Flags: []string{"--app", upgradeEchoApp(t), "--route", "header:X-User"}})
	proxy := fixture.FreeAddr(t)
	c.Add("--proxy", proxy)
	c.Add("--proxy", fixture.FreeAddr(t))
	c.AwaitConverged()
	open := func(i int) (net.Conn, string) {
		conn, err := net.Dial("tcp", proxy)
		if err != nil {
			t.Error(err)
			return nil, ""
		}
		fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: x\r\nX-User: %d\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n", i)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
			_ = conn.Close()
			return nil, fmt.Sprint(resp, err)
		}
		return conn, resp.Header.Get("Mesh-Node")
	}
	by := make(map[string]int)
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { // wait until both serve
		conn, node := open(len(by) + int(time.Now().UnixNano()%1000))
		if conn != nil {
			by[node]++
			_ = conn.Close()
		}
		return len(by) == 2
	}, func() string { return fmt.Sprint(by) })

	before := c.Node(0).Resident() + c.Node(1).Resident()
	conns := make([]net.Conn, sockets)
	var wg sync.WaitGroup
	for w := range 16 {
		wg.Go(func() {
			for i := w; i < sockets; i += 16 {
				conns[i], _ = open(i)
			}
		})
	}
	wg.Wait()
	t.Cleanup(func() {
		for _, conn := range conns {
			if conn != nil {
				_ = conn.Close()
			}
		}
	})
	if missing := slices.Index(conns, nil); missing >= 0 {
		t.Fatalf("connection %d was not made", missing)
	}
	least, tick := 1<<30, time.NewTicker(time.Second) // keep the minimum, because GC timing varies
	defer tick.Stop()
	for range testkit.Size(2, 15) {
		<-tick.C
		least = min(least, c.Node(0).Resident()+c.Node(1).Resident())
		for i := range 50 { // the connections still work
			if _, err := io.WriteString(conns[i], "ping"); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadFull(conns[i], make([]byte, 4)); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Logf("%d idle connections cost both nodes together %.1f KiB each", sockets, float64(least-before)/sockets)
}
