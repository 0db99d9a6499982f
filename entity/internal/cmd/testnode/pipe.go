package testnode

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/entity/internal/apps/appproto"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// controlPrefix starts the lines of the harness. All others belong to the app connection.
	controlPrefix = `{"harness":`
	pingLine      = `{"ping":true}` + "\n"
	pongLine      = `{"pong":true}` + "\n"
	// maxLine is far more than the app connection accepts, so that it reports its own limit.
	maxLine = 256 << 20
)

// pipe is the connection to the test's process. It carries the app connection, the time and the test's commands in
// one order, so a handler's result arrives only after the time that the handler has taken.
type pipe struct {
	node     *testNode
	app      net.Conn
	fromNode *bufio.Reader // the lines of the node for the app
	in       *bufio.Scanner
	// pinged means that the test's process owes a pong.
	pinged atomic.Bool

	mu  sync.Mutex
	out io.Writer
}

func newPipe(t *testNode, app net.Conn, in io.Reader, out io.Writer) *pipe {
	p := &pipe{node: t, app: app, fromNode: bufio.NewReader(app), in: bufio.NewScanner(in), out: out}
	p.in.Buffer(make([]byte, 64<<10), maxLine)
	return p
}

func controlLine(members map[string]any) []byte {
	line, _ := json.Marshal(map[string]any{"harness": members}) // The callers' values always encode.
	return append(line, '\n')
}

// write stops the clock while the pipe is full, which it is only while the test's process does not run.
func (p *pipe) write(line []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, _ = p.out.Write(line) // If the test has ended, serve returns too.
}

// acceptApp passes on the app's hello, and returns an error if the node rejects it.
func (p *pipe) acceptApp() error {
	if !p.in.Scan() {
		return errors.New("the test has sent no hello")
	}
	go p.toNode(p.in.Text() + "\n") // The node may reject it before its end.

	answer := make(chan []byte)
	go func() {
		line, _ := p.fromNode.ReadBytes('\n')
		answer <- line
	}()
	p.node.clock.inTurn(func() {})
	for {
		select {
		case line := <-answer:
			return p.welcome(line)
		default:
			p.node.clock.pass(pollStep) // Announcing a kind waits for a timer.
		}
	}
}

func (p *pipe) welcome(line []byte) error {
	var answer struct{ Close *struct{ Detail string } }
	if err := json.Unmarshal(line, &answer); err != nil {
		return err
	}
	if answer.Close != nil {
		return fmt.Errorf("the node has rejected the kinds: %s", answer.Close.Detail)
	}
	p.write(line)
	go p.forward()
	return nil
}

// toNode passes a line to the app connection. If that has closed, the app has been told why.
func (p *pipe) toNode(line string) { _, _ = io.WriteString(p.app, line) }

// forward passes the node's lines to the app. While no handler runs it answers pings itself, because time may then
// pass faster than the app could.
func (p *pipe) forward() {
	clock := p.node.clock
	for {
		line, err := p.fromNode.ReadBytes('\n')
		switch {
		case err != nil:
			return
		case string(line) != pingLine:
			p.write(line)
		case clock.isBusy():
			clock.beginWork()
			p.pinged.Store(true)
			p.write(line)
		default:
			go p.toNode(pongLine)
		}
	}
}

// serve handles the lines of the test's process until they end.
func (p *pipe) serve() error {
	for p.in.Scan() {
		if bytes.HasPrefix(p.in.Bytes(), []byte(controlPrefix)) {
			if err := p.control(p.in.Bytes()); err != nil {
				return fmt.Errorf("invalid line %.64q: %w", p.in.Bytes(), err)
			}
			continue
		}
		// Clear pinged first, because the node may ping again as soon as it has the pong.
		answersPing := isPong(p.in.Bytes()) && p.pinged.Swap(false)
		p.toNode(p.in.Text() + "\n")
		if answersPing {
			p.node.clock.endWork()
		}
	}
	return p.in.Err()
}

// isPong reports whether line is a pong, by the app connection's rules. A pong may have other members, such as "debugger".
func isPong(line []byte) bool {
	if id, _ := appproto.PeekLine(line); id != 0 {
		return false // It belongs to a call.
	}
	var message struct{ Pong bool }
	return json.Unmarshal(line, &message) == nil && message.Pong
}

func (p *pipe) control(text []byte) error {
	var line struct{ Harness command }
	if err := json.Unmarshal(text, &line); err != nil {
		return err
	}
	c := &line.Harness
	if c.Op == "elapsed" {
		d, err := c.duration()
		p.node.clock.pass(d)
		return err
	}

	go func() {
		if reply, err := p.node.execute(context.Background(), c); err != nil {
			p.write(controlLine(map[string]any{"id": c.ID, "error": rpc.AsError(err).Message}))
		} else {
			p.write(controlLine(map[string]any{"id": c.ID, "reply": reply}))
		}
	}()
	return nil
}
