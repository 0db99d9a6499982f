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

	"github.com/meshnode/meshnode/internal/entities/appproto"
)

const (
	protocol     = 1
	helloTimeout = 5 * time.Second
	maxHello     = 1 << 20 // bytes
)

// readHello authenticates the process, and sets c.worker and c.kinds.
func (c *conn) readHello() error {
	_ = c.socket.SetReadDeadline(time.Now().Add(helloTimeout))
	text, err := c.readLine(maxHello)
	if err == errTooLong || errors.Is(err, os.ErrDeadlineExceeded) {
		return c.violation(invalidHello, "want a hello of at most %d bytes within %v", maxHello, helloTimeout)
	} else if err != nil {
		return err
	}
	_ = c.socket.SetReadDeadline(time.Time{})
	var line struct {
		Hello *struct {
			Protocol, Worker int
			Secret           string
			Kinds            json.RawMessage
		}
	}
	if json.Unmarshal(text, &line) != nil || line.Hello == nil { // do not quote it: it may hold the secret
		return c.violation(invalidHello, "the first line is not a hello; only SDK apps connect to this socket")
	}
	hello := line.Hello
	// The node trims its own secret too. A Kubernetes Secret keeps the final newline of its file.
	if subtle.ConstantTimeCompare([]byte(strings.TrimSpace(hello.Secret)), []byte(c.pool.cfg.Secret)) != 1 {
		return c.violation(wrongSecret, "an app has presented a wrong secret; give it and its node the same MESHNODE_APP_SECRET")
	}
	c.pool.used.Store(true)
	c.worker = hello.Worker
	if hello.Protocol != protocol {
		return c.violation(unsupportedProtocol, "the app's SDK uses protocol %d, and this node %d; upgrade the older one", hello.Protocol, protocol)
	}
	c.kinds, err = appproto.ParseManifest(fmt.Appendf(nil, `{"kinds":%s}`, hello.Kinds))
	if err != nil {
		return c.violation(invalidHello, "invalid manifest: %v", err)
	} else if len(c.kinds) == 0 {
		return c.violation(invalidHello, "the app's hello announces no kinds")
	}
	return nil
}

// join adds an authenticated connection, and retires those that have waited for a successor.
func (p *Pool) join(c *conn) error {
	p.joining <- struct{}{}
	defer func() { <-p.joining }()
	others := p.filter((*conn).current)
	if len(others) == MaxProcesses {
		return c.violation(tooManyProcesses, "%d processes are connected already", MaxProcesses)
	}
	if len(others) > 0 {
		if name := firstDifference(c.kinds, others[0].kinds); name != "" {
			return c.violation(kindsDiffer, "this process and those that are connected differ in %s; it gets no calls until they stop. Serve all kinds with one call of serve, from the same code", name)
		}
	}
	for slices.ContainsFunc(others, func(other *conn) bool { return other.slot == c.slot }) {
		c.slot++
	}
	p.filter(func(other *conn) bool { return other.outdated.Load() }).Retire()
	if err := p.cfg.Declare(slices.Clone(c.kinds)); err != nil {
		return c.violation(kindsRejected, "%v", err)
	}
	c.out.push(lineOf("welcome", map[string]any{"protocol": protocol, "node": p.cfg.Node}))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns, p.rejection = append(p.conns, c), nil
	return nil
}

// leave removes a connection that has closed because of err.
func (p *Pool) leave(c *conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.conns, c); i >= 0 {
		p.conns = slices.Delete(p.conns, i, i+1)
	} else if errors.As(err, new(*protocolError)) && !slices.ContainsFunc(p.conns, (*conn).current) {
		p.rejection = err
	}
}

// firstDifference returns the name of a kind or method that two manifests declare differently, or "". It ignores
// JSON Schemas, which the same code can generate differently.
func firstDifference(a, b []appproto.Kind) (first string) {
	type declaration struct{ name, options string }
	counts := map[declaration]int{}
	for _, k := range slices.Concat(a, b) {
		counts[declaration{k.Name, fmt.Sprint(k.Memory, k.Schema, k.Expire, k.Indexes)}]++
		for _, m := range k.Methods {
			m.RequestSchema, m.ReplySchema = nil, nil
			counts[declaration{k.Name + "." + m.Name, fmt.Sprint(m)}]++
		}
	}
	for d, count := range counts {
		if count == 1 && (first == "" || d.name < first) {
			first = d.name
		}
	}
	return first
}

func lineOf(name string, value any) []byte {
	line, _ := json.Marshal(map[string]any{name: value}) // the callers' values always encode
	return append(line, '\n')
}
