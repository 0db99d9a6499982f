//go:build unix

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

const (
	counterConnections = 64
	counterKeys        = 1000
)

// counterService is a running cluster that serves a counter over HTTP.
type counterService struct {
	urls  []string
	addr  string // the mesh port of one node
	path  string // of the method Add, with a verb for the key's number
	nodes []int  // the process ids of meshnode
	// idle holds the unused connections. Callers take them in turn, so that a single caller does not
	// depend on which node leads.
	idle chan *counterConn
	// acknowledged is the expected count of each key.
	acknowledged [counterKeys]atomic.Int64
}

// counterConn is an HTTP/1.1 connection. It takes less CPU from the servers than an http.Client.
type counterConn struct {
	net.Conn
	in *bufio.Reader
}

func dialCounter(ctx context.Context, url string) (*counterConn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", hostOf(url))
	return &counterConn{conn, bufio.NewReader(conn)}, err
}

// post returns the body of a successful response.
func (c *counterConn) post(path, body string) (string, error) {
	if err := c.writePost(path, body); err != nil {
		return "", err
	}
	return c.response(path)
}

func (c *counterConn) writePost(path, body string) error {
	_ = c.SetDeadline(time.Now().Add(time.Minute)) // if it fails, so does the write
	const request = "POST %s HTTP/1.1\r\nHost: %s\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
	_, err := fmt.Fprintf(c, request, path, c.RemoteAddr(), len(body), body)
	return err
}

func (c *counterConn) response(path string) (string, error) {
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("POST %s: %s: %s", path, resp.Status, text)
	}
	return strings.TrimSpace(string(text)), err
}

// awaitPost repeats a request until it succeeds, for up to two minutes.
func (c *storeCluster) awaitPost(ctx context.Context, url, path, body string) {
	for began := time.Now(); ; c.sleep(ctx, 200*time.Millisecond) {
		conn, err := dialCounter(ctx, url)
		if err == nil {
			_, err = conn.post(path, body)
			_ = conn.Close()
		}
		if err == nil || time.Since(began) > 2*time.Minute {
			c.check(err)
			return
		}
	}
}

// connect waits until a service answers, and opens its connections.
func (c *storeCluster) connect(ctx context.Context, s *counterService) {
	for key := range 100 { // reaches all partitions
		c.awaitPost(ctx, s.urls[key%len(s.urls)], fmt.Sprintf(s.path, key), `{"n":0}`)
	}
	s.idle = make(chan *counterConn, counterConnections)
	for i := range counterConnections {
		conn, err := dialCounter(ctx, s.urls[i%len(s.urls)])
		c.check(err)
		c.Cleanup(func() { _ = conn.Close() })
		_, err = conn.post(fmt.Sprintf(s.path, i), `{"n":0}`) // a node soon closes an unused connection
		c.check(err)
		s.idle <- conn
	}
}

func (s *counterService) post(path string, key int, body string) (string, error) {
	conn := <-s.idle
	defer func() { s.idle <- conn }()
	return conn.post(fmt.Sprintf(path, key), body)
}

func (s *counterService) increment(key int) error {
	_, err := s.post(s.path, key, `{"n":1}`)
	s.acknowledged[key].Add(1)
	return err
}

// loadCounters increments random counters, numbered below keys, in a closed loop.
func (c *storeCluster) loadCounters(ctx context.Context, s *counterService, callers, keys int, window time.Duration) updateRun {
	return c.measureLoop(ctx, callers, window, func() error { return s.increment(benchkit.RandomIndex(keys)) })
}

func (c *storeCluster) measureLoop(ctx context.Context, callers int, window time.Duration, call func() error) updateRun {
	began := time.Now()
	h := c.closedLoop(ctx, callers, window, func(ctx context.Context) error {
		return errors.Join(call(), ctx.Err())
	})
	return summarize(h, began)
}

// verify checks that each counter equals its acknowledged calls.
func (s *counterService) verify() error {
	var g errgroup.Group
	g.SetLimit(counterConnections)
	for key := range counterKeys {
		g.Go(func() error {
			count, err := s.post(s.path, key, `{"n":0}`)
			if want := s.acknowledged[key].Load(); err == nil && count != strconv.FormatInt(want, 10) {
				err = fmt.Errorf("%s: %d calls were acknowledged, but the count is %s", fmt.Sprintf(s.path, key), want, count)
			}
			return err
		})
	}
	return g.Wait()
}
