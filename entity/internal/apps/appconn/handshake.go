package appconn

import (
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/internal/apps/appproto"
)

const (
	protocol      = 2
	helloTimeout  = 5 * time.Second
	maxHelloBytes = 1 << 20
)

// hello is the content of a process's first line.
type hello struct {
	Protocol int
	Worker   int
	Secret   string
	Kinds    json.RawMessage
}

// readHello authenticates the process, and sets c.worker and c.kinds.
func (c *conn) readHello() error {
	_ = c.socket.SetReadDeadline(time.Now().Add(helloTimeout))
	text, err := c.readLine(maxHelloBytes)
	if err == errTooLong || errors.Is(err, os.ErrDeadlineExceeded) {
		return c.violation(invalidHello, "want a hello of at most %d bytes within %v", maxHelloBytes, helloTimeout)
	}
	if err != nil {
		return err
	}
	_ = c.socket.SetReadDeadline(time.Time{})

	var line struct{ Hello *hello }
	if json.Unmarshal(text, &line) != nil || line.Hello == nil {
		// The error must not quote the line, which may hold the secret.
		return c.violation(invalidHello, "the first line is not a hello; only SDK apps connect to this socket")
	}
	return c.acceptHello(line.Hello)
}

func (c *conn) acceptHello(h *hello) error {
	// The node trims its own secret too. A Kubernetes Secret keeps the final newline of its file.
	secret := strings.TrimSpace(h.Secret)
	if subtle.ConstantTimeCompare([]byte(secret), []byte(c.pool.cfg.Secret)) != 1 {
		return c.violation(wrongSecret,
			"an app has presented a wrong secret; give it and its node the same MESHNODE_APP_SECRET")
	}
	c.pool.used.Store(true)

	c.worker = h.Worker
	if h.Protocol < protocol { // A newer SDK adapts to the protocol in the welcome.
		return c.violation(unsupportedProtocol,
			"the app's SDK uses protocol %d, and this node %d; upgrade the SDK", h.Protocol, protocol)
	}

	kinds, err := appproto.ParseManifest(fmt.Appendf(nil, `{"kinds":%s}`, h.Kinds))
	if err != nil {
		return c.violation(invalidHello, "invalid manifest: %v", err)
	}
	if len(kinds) == 0 {
		return c.violation(invalidHello, "the app's hello announces no kinds")
	}
	c.kinds = kinds
	return nil
}

// join adds an authenticated connection, and retires those that have waited for a successor.
func (p *Pool) join(c *conn) error {
	p.joining <- struct{}{}
	defer func() { <-p.joining }()

	if p.stopping[c.worker] {
		return errors.New("the process is being replaced")
	}
	others := p.filter((*conn).current)
	if len(others) == MaxProcesses {
		return c.violation(tooManyProcesses, "%d processes are connected already", MaxProcesses)
	}
	if len(others) > 0 {
		if name := firstDifference(c.kinds, others[0].kinds); name != "" {
			return c.violation(kindsDiffer,
				"this process and those that are connected differ in %s; it gets no calls until they stop. "+
					"Serve all kinds with one call of serve, from the same code", name)
		}
	}

	sameSlot := func(other *conn) bool { return other.slot == c.slot }
	for slices.ContainsFunc(others, sameSlot) {
		c.slot++
	}

	outdated := p.filter(func(other *conn) bool { return other.outdated.Load() })
	outdated.Retire()
	if err := p.cfg.Declare(slices.Clone(c.kinds)); err != nil {
		return c.violation(kindsRejected, "%v", err)
	}
	c.out.push(lineOf("welcome", map[string]any{"protocol": protocol, "node": p.cfg.Node}))

	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns = append(p.conns, c)
	p.rejection = nil
	return nil
}

// leave removes a connection that has closed because of err.
func (p *Pool) leave(c *conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.conns, c); i >= 0 {
		p.conns = slices.Delete(p.conns, i, i+1)
		return
	}

	// The connection has never joined. Check reports why, unless other processes serve the app.
	_, rejected := errors.AsType[*protocolError](err)
	if rejected && !slices.ContainsFunc(p.conns, (*conn).current) {
		p.rejection = err
	}
}

// firstDifference returns the name of a kind or method that two manifests declare differently, or "". It ignores
// JSON Schemas, which the same code can generate differently.
func firstDifference(a, b []appproto.Kind) (first string) {
	type declaration struct {
		name    string
		options string
	}

	// A declaration that both manifests share is counted twice.
	counts := map[declaration]int{}
	for _, kind := range slices.Concat(a, b) {
		options := fmt.Sprint(kind.Memory, kind.Schema, kind.Expire, kind.Indexes, kind.Concurrency)
		counts[declaration{name: kind.Name, options: options}]++
		for _, method := range kind.Methods {
			method.RequestSchema = nil
			method.ReplySchema = nil
			counts[declaration{name: kind.Name + "." + method.Name, options: fmt.Sprint(method)}]++
		}
	}

	for d, count := range counts {
		if count == 1 && (first == "" || d.name < first) {
			first = d.name
		}
	}
	return first
}

// lineOf returns the line with one member.
func lineOf(name string, value any) []byte {
	line, _ := json.Marshal(map[string]any{name: value}) // The callers' values always encode.
	return append(line, '\n')
}
