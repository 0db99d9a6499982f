package testnode

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
)

// pingingNode stands in for the connection to the node. While it has pings left, it sends one during each Write.
type pingingNode struct {
	net.Conn
	toApp     net.Conn
	pingsLeft int
}

// ping returns once the pipe has forwarded the ping.
func (n *pingingNode) ping() {
	if n.pingsLeft > 0 {
		n.pingsLeft--
		_, _ = io.WriteString(n.toApp, pingLine)
		synctest.Wait()
	}
}

func (n *pingingNode) Write(line []byte) (int, error) {
	n.ping()
	return len(line), nil
}

func TestTheClockIsBusyUntilEachPingHasItsPong(t *testing.T) {
	for _, c := range []struct {
		name    string
		pings   int
		fromApp string
		owed    int64
	}{
		{"a pong", 1, pongLine, 0},
		{"a pong that names a debugger", 1, `{"pong":true,"debugger":true}`, 0},
		{"a pong with spaces", 1, `{"debugger": false, "pong": true}`, 0},
		{"a ping right after a pong", 2, pongLine + pongLine, 0},
		{"a second ping without a pong", 2, pongLine, 1},
		{"a pong without a ping", 0, pongLine, 0},
		{"lines that are not pongs", 1, `{"started":[1]}` + "\n" + `{"id":1,"done":{},"pong":true}`, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fromNode, toApp := net.Pipe()
				defer toApp.Close()
				node := &pingingNode{Conn: fromNode, toApp: toApp, pingsLeft: c.pings}
				clock := newClock(nil)
				p := newPipe(&testNode{clock: clock}, node, strings.NewReader(c.fromApp), io.Discard)
				go p.forward()

				clock.beginWork() // Pings reach the app only while a handler runs.
				node.ping()
				if err := p.serve(); err != nil {
					t.Fatal(err)
				}
				clock.endWork()

				if owed := clock.busy.Load(); owed != c.owed {
					t.Errorf("the app owes %d answers, want %d", owed, c.owed)
				}
			})
		})
	}
}
