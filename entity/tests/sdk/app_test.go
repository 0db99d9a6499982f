//go:build process && linux

package sdk

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// scriptedNode plays the node's side of the transcripts in entity/sdk/conformance.
type scriptedNode struct {
	listener net.Listener
	app      *fixture.Process // nil after it has exited
	logStart int              // the length of the app's log before the current case
	conn     net.Conn
	in       *bufio.Reader
}

func TestSDKApp(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		runTranscripts(t, s, "calls", "unix", filepath.Join(t.TempDir(), "s"))
		runTranscripts(t, s, "rows", "unix", filepath.Join(t.TempDir(), "s"))
		runTranscripts(t, s, "transactions", "unix", filepath.Join(t.TempDir(), "s"))
		runTranscripts(t, s, "workflows", "unix", filepath.Join(t.TempDir(), "s"))
		runTranscripts(t, s, "connection", "tcp", fixture.FreeAddr(t))
	})
}

// runTranscripts gives each case of a file a new connection. The cases share a process until it exits.
func runTranscripts(t *testing.T, s entityfixture.SDK, file, network, addr string) {
	text, err := os.ReadFile("../../sdk/conformance/cases/" + file + ".txt")
	fixture.Must(t, err)
	listener, err := net.Listen(network, addr)
	fixture.Must(t, err)
	defer listener.Close()
	n := &scriptedNode{listener: listener}
	for _, c := range strings.Split("\n"+string(text), "\n# ")[1:] {
		if n.app == nil {
			n.app = connectApp(t, addr, appSecret, s.Command(t, "conformance/app", "MESHNODE_APP_WORKER=3"))
		}
		lines := strings.Split(strings.TrimSpace(c), "\n")
		t.Run(lines[0], func(t *testing.T) {
			n.logStart = len(n.app.Log.String())
			n.play(t, "disconnect", "accept", "welcome")
			n.play(t, lines[1:]...)
			if n.app != nil {
				n.play(t, "quiet")
			}
		})
	}
}

func (n *scriptedNode) play(t *testing.T, lines ...string) {
	for _, line := range lines {
		if strings.Contains(line, "$PAD") {
			line = strings.ReplaceAll(line, "$PAD", strings.Repeat("€", 200<<10))
		}
		switch verb, rest, _ := strings.Cut(line, " "); verb {
		case "<":
			_, err := fmt.Fprintln(n.conn, completeCall(t, rest))
			fixture.Must(t, err)
		case ">":
			n.expect(t, strings.Split(rest, " | "))
		case "repeat":
			count, repeated, _ := strings.Cut(rest, " ")
			for i := range decodeExact[int](t, []byte(count)) {
				n.play(t, strings.ReplaceAll(repeated, "$N", strconv.Itoa(i+1)))
			}
		case "quiet": // the first pong may overtake a line
			n.play(t, slices.Repeat([]string{`< {"ping":true}`, `> {"pong":true}`}, 2)...)
		case "accept":
			n.accept(t)
		case "welcome":
			n.play(t, `< {"welcome":{"protocol":2,"node":"n1"}}`)
		case "disconnect":
			if n.conn != nil {
				_ = n.conn.Close()
			}
		case "sigterm":
			n.app.Signal(syscall.SIGTERM)
		case "log":
			fixture.AwaitMatch(t, rest, func() string { return n.app.Log.String()[n.logStart:] })
		case "exit":
			if status := n.app.Wait(); strconv.Itoa(status) != rest {
				t.Errorf("exit status %d, want %s", status, rest)
			}
			n.app = nil
		default:
			t.Fatalf("invalid line %q", line)
		}
	}
}

// expect reads the wanted lines, in any order. Whether a call is reported as started depends on timing, so it skips
// such lines unless one is wanted.
func (n *scriptedNode) expect(t *testing.T, wanted []string) {
	for len(wanted) > 0 {
		got := n.read(t, wanted[0])
		i := slices.IndexFunc(wanted, func(text string) bool {
			want := decodeExact[object](t, []byte(text))
			return len(got) == len(want) && hasMembers(want, got) && hasData(got) == hasData(want)
		})
		if i >= 0 {
			wanted = slices.Delete(wanted, i, i+1)
		} else if got["started"] == nil {
			t.Fatalf("got  %.500s\nwant %.500s", fixture.EncodeJSON(got), wanted)
		}
	}
}

// completeCall adds the members that a transcript's call may omit. It edits the text to keep their order.
func completeCall(t *testing.T, line string) string {
	call, ok := decodeExact[object](t, []byte(line))["call"].(object)
	if ok && call["key"] == nil {
		method := fmt.Sprintf(`"method":%q`, call["method"])
		line = strings.Replace(line, method, method+`,"key":"k","call_id":"c","caller":{"name":"","role":"","verified":false}`, 1)
	}
	if ok && call["schema"] == nil {
		line = strings.TrimSuffix(line, "}}") + `,"schema":0,"state":null}}`
	}
	return line
}

func (n *scriptedNode) read(t *testing.T, want string) object {
	line, err := n.in.ReadString('\n')
	if err != nil {
		t.Fatalf("%v; want %.500s", err, want)
	}
	got := decodeExact[object](t, []byte(line))
	if got["id"] != nil && !strings.HasPrefix(line, `{"id":`) {
		t.Errorf("id is not the first member of %.500s", line)
	}
	return got
}

// accept waits for a connection, and checks its hello.
func (n *scriptedNode) accept(t *testing.T) {
	defer time.AfterFunc(testkit.Timeout, func() { _ = n.listener.Close() }).Stop()
	conn, err := n.listener.Accept()
	fixture.Must(t, err)
	fixture.Must(t, conn.SetDeadline(time.Now().Add(testkit.Timeout)))
	n.conn, n.in = conn, bufio.NewReader(conn)
	hello := string(fixture.EncodeJSON(n.read(t, "a hello"))) // sorts the members
	for _, want := range []string{
		`{"hello":{"kinds":[{"expire":"1h","methods":[`, `{"name":"Get"}`, `{"name":"Peek","query":true}`,
		`{"attempts":2,"backoff":"1d","name":"Hang","timeout":"300ms"}`, `"request_schema":{`, `"required":["qty"]`,
		`"name":"probe","schema":2,"storage":"durable"},{"indexes":[{"name":"value","version":1}],`,
		`"name":"shelf","schema":2,"storage":"durable"},`, `"name":"Read","participants":[{"field":"to","kind":"probe"}],"query":true`,
		`{"expire":"1h","name":"script","workflow":{"concurrency":50}}`,
		`"name":"note","schema":1,"storage":"memory"}],"protocol":2,"secret":"` + appSecret + `","worker":3}}`,
	} {
		if !strings.Contains(hello, want) {
			t.Fatalf("the hello lacks %s: %s", want, hello)
		}
	}
}

func hasData(line object) bool {
	failure, _ := line["error"].(object)
	return failure["data"] != nil
}
