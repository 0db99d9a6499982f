//go:build unix

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// httpCost sends prepared requests over connections that stay open. A lean client keeps its share of the CPU time small.
func (l *lab) httpCost(ctx context.Context, addr string, pids []int, callers int, requests [][]byte) (float64, error) {
	conns := make(chan *httpConn, callers)
	for range callers {
		c, err := dialHTTP(ctx, addr)
		if err != nil {
			return 0, err
		}
		defer c.Close()
		conns <- c
	}
	return l.cost(ctx, callers, pids, func(_ context.Context, i int) (int, error) {
		c := <-conns
		defer func() { conns <- c }()
		return 1, c.exchange(requests[i%len(requests)])
	})
}

type httpConn struct {
	net.Conn
	in *bufio.Reader
}

func dialHTTP(ctx context.Context, addr string) (*httpConn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	return &httpConn{conn, bufio.NewReaderSize(conn, 256*kib)}, err
}

func (c *httpConn) exchange(request []byte) error {
	if _, err := c.Write(request); err != nil {
		return err
	}
	response, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body)
		return fmt.Errorf("%s: %.200s", response.Status, text)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

func jsonRequests(s shape) (all [][]byte) {
	for i, p := range s.pages() {
		body, _ := json.Marshal(p) // A page can be encoded.
		const format = "POST /v1/call/%s?key=%s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
		all = append(all, fmt.Appendf(nil, format, echoPage.Name(), keyOf(i), len(body), body))
	}
	return all
}

func viaGateway(s shape, callers int) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		owner, err := l.spawn(ctx, meshTypedService, 1)
		if err != nil {
			return 0, err
		}
		entry, err := l.spawn(ctx, gatewayService, 1, owner.addrs...)
		if err != nil {
			return 0, err
		}
		return l.httpCost(ctx, entry.addrs[0], slices.Concat(owner.pids, entry.pids), callers, jsonRequests(s))
	}
}

func viaHTTP(s shape, callers int) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		server, err := l.spawn(ctx, httpService, 1)
		if err != nil {
			return 0, err
		}
		return l.httpCost(ctx, server.addrs[0], server.pids, callers, jsonRequests(s))
	}
}

var downloadRequest = []byte("GET /download HTTP/1.1\r\nHost: localhost\r\nX-User: alice\r\n\r\n")

// viaProxy enters at an observer, so that every request crosses both nodes.
func viaProxy(ctx context.Context, l *lab) (float64, error) {
	return l.proxyCost(ctx, "meshnode", func(dir, app, front string) ([][]string, error) {
		program := filepath.Join(dir, "meshnode")
		if out, err := exec.CommandContext(ctx, "go", "-C", "..", "build", "-o", program, "./cmd/meshnode").CombinedOutput(); err != nil {
			return nil, fmt.Errorf("building meshnode: %w: %s", err, out)
		}
		seed, err := freeAddr(ctx)
		run := []string{program, "run", "--route", "header:X-User", "--app", "http://" + app, "--log-level", "error"}
		return [][]string{
			append(slices.Clone(run), "--name", "owner", "--bind", seed, "--proxy", "127.0.0.1:0"),
			append(slices.Clone(run), "--name", "entry", "--observer", "--bind", "127.0.0.1:0", "--seed", seed, "--proxy", front),
		}, err
	})
}

func viaHAProxy(ctx context.Context, l *lab) (float64, error) {
	const config = `defaults
  mode http
  timeout connect 5s
  timeout client 30s
  timeout server 30s
listen clients
  bind %s
  balance hdr(X-User)
  server app %s
`
	return l.proxyCost(ctx, "haproxy", func(dir, app, front string) ([][]string, error) {
		file := filepath.Join(dir, "haproxy.conf")
		return [][]string{{"haproxy", "-db", "-f", file}}, os.WriteFile(file, fmt.Appendf(nil, config, front, app), 0o600)
	})
}

// proxyCost downloads from the app through the processes whose command lines prepare returns. They must listen at front.
func (l *lab) proxyCost(ctx context.Context, name string, prepare func(dir, app, front string) ([][]string, error)) (float64, error) {
	app, err := l.spawn(ctx, httpService, 1)
	if err != nil {
		return 0, err
	}
	proxy, err := once(l, name, func() (all servers, _ error) {
		dir, err := os.MkdirTemp("", "meshnode-bench-")
		if err != nil {
			return all, err
		}
		l.onClose(func() { _ = os.RemoveAll(dir) })
		front, err := freeAddr(ctx)
		if err != nil {
			return all, err
		}
		commands, err := prepare(dir, app.addrs[0], front)
		if err != nil {
			return all, err
		}
		for _, args := range commands {
			cmd := exec.CommandContext(ctx, args[0], args[1:]...)
			cmd.Stderr = os.Stderr
			if err := cmd.Start(); err != nil {
				return all, err
			}
			l.onClose(func() {
				_ = cmd.Process.Kill()
				_ = cmd.Wait()
			})
			all.pids = append(all.pids, cmd.Process.Pid)
		}
		all.addrs = []string{front}
		return all, awaitDownload(ctx, front)
	})
	if err != nil {
		return 0, err
	}
	return l.httpCost(ctx, proxy.addrs[0], slices.Concat(app.pids, proxy.pids), forLarge, [][]byte{downloadRequest})
}

func awaitDownload(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		c, err := dialHTTP(ctx, addr)
		if err == nil {
			err = c.exchange(downloadRequest)
			_ = c.Close()
		}
		if err == nil || benchkit.Wait(ctx, joinPoll) != nil {
			return err
		}
	}
}

func freeAddr(ctx context.Context) (string, error) {
	l, err := listen(ctx)
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}
