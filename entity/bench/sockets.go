//go:build unix

package main

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coder/websocket"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

const (
	socketIssuer  = "https://issuer.test"
	callsInFlight = 48
	pagesAtOnce   = 32   // that connect, subscribe or close
	roomSize      = 1000 // also the users that call in turn, each within their rate limit
)

const userPolicy = `rules:
  - role: user
    methods: [room.Add, guarded.Add, room.Say, guarded.Say, room.WatchEvents, guarded.WatchEvents,
              room.Get, room.Edit, room.FindStates,
              doc.Get, doc.Edit, doc.Export, doc.FindStates, doc.WatchEvents, job.Start, job.Signal]
    keys: ["*"]
    send: true
    signals: [note]
`

// page is the socket of one user.
type page struct {
	name, token string
	conn        *websocket.Conn
	lines       chan []byte // closed with conn
}

func socketsCommand() *cobra.Command {
	var binary string
	cmd := benchkit.Comparison{
		Name:        "sockets",
		Summary:     "Users' sockets: idle memory, a room of 1,000, and calls versus HTTP/1.1; needs npm",
		Rounds:      3,
		Window:      1500 * time.Millisecond,
		QuickWindow: 250 * time.Millisecond,
		NoProfile:   true,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.runSockets(ctx, o, binary, out)
		}),
	}.Command()
	addBinaryFlag(cmd, &binary)
	return cmd
}

// runSockets measures /v1/connect. Each round has a new node, because a process seldom returns memory.
func (c *storeCluster) runSockets(ctx context.Context, o benchkit.Options, binary string, out io.Writer) {
	c.makeDir()
	b := c.buildMeshnode(ctx, binary)
	users := 10_000
	if o.Quick {
		users = roomSize
	}
	tokens := c.issueTokens(users)
	var table benchkit.RangeTable
	for range o.Rounds {
		c.socketRound(ctx, b, tokens, o.Window, table.Add)
	}
	fmt.Fprintf(out, "one node with an in-memory kind in Node.js, without TLS; %d users; %d calls in flight; %s\n\n",
		users, callsInFlight, benchkit.RoundsText(o.Rounds))
	c.check(table.Write(out))
}

// issueTokens also writes the node's key file and policy.
func (c *storeCluster) issueTokens(users int) (tokens []string) {
	public, private, err := ed25519.GenerateKey(nil)
	c.check(err)
	encode := base64.RawURLEncoding.EncodeToString
	keys := fmt.Appendf(nil, `{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k","x":%q}]}`, encode(public))
	c.check(os.WriteFile(filepath.Join(c.dir, "keys.json"), keys, 0o600))
	c.check(os.WriteFile(filepath.Join(c.dir, "policy.yaml"), []byte(userPolicy), 0o600))
	for i := range users {
		claims := fmt.Appendf(nil, `{"iss":%q,"aud":"bench","sub":"user-%d","exp":%d}`, socketIssuer, i, time.Now().Add(time.Hour).Unix())
		signed := encode([]byte(`{"alg":"EdDSA","kid":"k"}`)) + "." + encode(claims)
		tokens = append(tokens, signed+"."+encode(ed25519.Sign(private, []byte(signed))))
	}
	return tokens
}

func (c *storeCluster) socketRound(ctx context.Context, b build, tokens []string, window time.Duration, record func(string, float64)) {
	_, stop := c.newCluster()
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute+10*window) // closes the sockets
	defer cancel()
	n := c.startForUsers(ctx, b, "--", "node", filepath.Join(b.apps, "room.mjs"))
	before := c.residentKiB(n.pid)
	pages := c.openPages(ctx, n.publicURL, tokens)
	record("RSS per idle socket, KiB", (c.residentKiB(n.pid)-before)/float64(len(pages)))
	c.eachPage(pages, func(i int, p *page) error {
		return p.exchange(fmt.Appendf(nil, `{"id":100,"subscribe":{"kind":"room","key":"%d"}}`, i/roomSize), 1, `"open"`)
	})
	record("with a subscription, at its owner", (c.residentKiB(n.pid)-before)/float64(len(pages)))
	h := c.measureRoom(ctx, n.publicURL, "room", pages[:roomSize], 2*window)
	record("1,000 subscribers, 20 events/s: p50, ms", millis(h.Quantile(0.5)))
	record("1,000 subscribers, 20 events/s: p99, ms", millis(h.Quantile(0.99)))
	c.eachPage(pages[roomSize:], func(_ int, p *page) error { return p.conn.CloseNow() })
	c.socketRate(ctx, "room", pages[:roomSize], 6, window) // Node.js compiles its hot code
	for _, depth := range []int{1, 6} {
		title := fmt.Sprint(depth, " at once per page: ")
		rate := c.socketRate(ctx, "room", pages[:roomSize], depth, window)
		record(title+"calls/s", rate)
		record(title+"ratio to HTTP/1.1", rate/c.httpRate(ctx, n.publicURL, pages[:roomSize], depth, window))
	}
}

// userNode is a running node that accepts the tokens of issueTokens.
type userNode struct {
	pid       int
	addr      string
	publicURL string
}

// startForUsers starts a node with further arguments, and waits until it is ready.
func (c *storeCluster) startForUsers(ctx context.Context, b build, args ...string) userNode {
	urls := c.freeURLs(3)
	n := userNode{addr: hostOf(urls[0]), publicURL: urls[2]}
	n.pid = c.startServer(nil, b.daemon, append([]string{
		"run",
		"--bind", n.addr,
		"--http", hostOf(urls[1]),
		"--http-public", hostOf(n.publicURL),
		"--jwt-issuer", socketIssuer + " keys=" + filepath.Join(c.dir, "keys.json"),
		"--jwt-audience", "bench",
		"--policy", filepath.Join(c.dir, "policy.yaml"),
		"--log-level", "error",
	}, args...)...)
	for began := time.Now(); ; c.sleep(ctx, 200*time.Millisecond) {
		err := exec.CommandContext(ctx, b.daemon, "call", "room.Add", "--key", "ready", "--addr", n.addr).Run()
		if err == nil || time.Since(began) > time.Minute {
			c.check(err)
			return n
		}
	}
}

func (c *storeCluster) openPages(ctx context.Context, url string, tokens []string) []page {
	pages := make([]page, len(tokens))
	c.eachPage(pages, func(i int, p *page) error {
		p.name = strconv.Itoa(i)
		p.token = tokens[i]
		return p.dial(ctx, url)
	})
	return pages
}

func (c *storeCluster) residentKiB(pid int) float64 {
	text, err := exec.Command("ps", "-o", "rss=", "-p", strconv.Itoa(pid)).Output()
	c.check(err)
	n, err := strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
	c.check(err)
	return n
}

func (c *storeCluster) eachPage(pages []page, f func(int, *page) error) {
	var g errgroup.Group
	g.SetLimit(pagesAtOnce)
	for i := range pages {
		g.Go(func() error { return f(i, &pages[i]) })
	}
	c.check(g.Wait())
}

func (p *page) dial(ctx context.Context, url string) (err error) {
	if p.conn, _, err = websocket.Dial(ctx, url+"/v1/connect", nil); err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = p.conn.CloseNow() })
	p.conn.SetReadLimit(-1)
	p.lines = make(chan []byte, 8)
	go func() { // an idle socket must answer pings
		defer close(p.lines)
		for {
			_, message, err := p.conn.Read(context.Background())
			if err != nil {
				return
			}
			for line := range bytes.Lines(message) {
				p.lines <- line
			}
		}
	}()
	return p.exchange(fmt.Appendf(nil, `{"hello":{"token":%q}}`, p.token), 1, `"hello"`)
}

// exchange sends a message, and awaits lines that contain want.
func (p *page) exchange(message []byte, lines int, want string) error {
	err := p.conn.Write(context.Background(), websocket.MessageText, message)
	for ; lines > 0 && err == nil; lines-- {
		if line := <-p.lines; !bytes.Contains(line, []byte(want)) {
			err = fmt.Errorf("user %s: got %q, want %s", p.name, line, want)
		}
	}
	return err
}

// measureRoom returns the times from when each event was due until each subscriber had it.
func (c *storeCluster) measureRoom(ctx context.Context, url, kind string, pages []page, window time.Duration) (total benchkit.Histogram) {
	const interval = time.Second / 20
	speaker := c.openPages(ctx, url, []string{pages[0].token})[0]
	say := fmt.Appendf(nil, `{"id":1,"call":{"method":"%s.Say","key":"0","request":{"from":"alice","text":"a chat message of an ordinary length"}}}`, kind)
	events := int(window / interval)
	each := make([]benchkit.Histogram, len(pages))
	start := time.Now().Add(4 * interval)
	due := func(n int) time.Time { return start.Add(time.Duration(n) * interval) }
	var g errgroup.Group
	for i := range pages {
		g.Go(func() error {
			for n := 1; n <= events; n++ {
				var got struct{ Notice struct{ Seq int } }
				if line := <-pages[i].lines; json.Unmarshal(line, &got) != nil || got.Notice.Seq != n {
					return fmt.Errorf("user %d: got %q, want the event %d", i, line, n)
				}
				each[i].Add(time.Since(due(n)))
			}
			return nil
		})
	}
	for n := 1; n <= events; n++ {
		c.sleep(ctx, time.Until(due(n)))
		c.check(speaker.exchange(say, 1, `"reply"`))
	}
	c.check(g.Wait())
	for i := range each {
		total.Merge(&each[i])
	}
	return total
}

// callRate returns calls per second. The pages take turns to make depth calls at once, to different keys.
func (c *storeCluster) callRate(ctx context.Context, pages []page, depth int, window time.Duration, turn func(*page) error) float64 {
	idle := make(chan *page, len(pages))
	for i := range pages {
		idle <- &pages[i]
	}
	return float64(depth) * c.measureLoop(ctx, callsInFlight/depth, window, func() error {
		p := <-idle
		defer func() { idle <- p }()
		return turn(p)
	}).rate
}

func (c *storeCluster) httpRate(ctx context.Context, url string, pages []page, depth int, window time.Duration) float64 {
	const request = "POST /v1/call/room.Add?key=%s-%d HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\nContent-Length: 2\r\n\r\n{}"
	groups := make(chan []*counterConn, callsInFlight)
	var conns []*counterConn
	for range callsInFlight {
		conn, err := dialCounter(ctx, url)
		c.check(err)
		defer conn.Close()
		c.check(conn.SetDeadline(time.Now().Add(window + time.Minute)))
		conns = append(conns, conn)
	}
	for group := range slices.Chunk(conns, depth) {
		groups <- group
	}
	return c.callRate(ctx, pages, depth, window, func(p *page) error {
		group := <-groups
		defer func() { groups <- group }()
		for i, conn := range group { // if a write fails, so does the read
			fmt.Fprintf(conn, request, p.name, i, p.token)
		}
		for _, conn := range group {
			if _, err := conn.response("room.Add"); err != nil {
				return err
			}
		}
		return nil
	})
}

func (c *storeCluster) socketRate(ctx context.Context, kind string, pages []page, depth int, window time.Duration) float64 {
	return c.callRate(ctx, pages, depth, window, func(p *page) error {
		var message []byte
		for i := range depth {
			message = fmt.Appendf(message, `{"id":%d,"call":{"method":"%s.Add","key":"%s-%d","request":{}}}`+"\n", i+1, kind, p.name, i)
		}
		return p.exchange(message, depth, `"reply"`)
	})
}
