package swim

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestLogWriter(t *testing.T) {
	out := &testkit.Log{}
	w := newLogWriter(zerolog.New(out))
	for _, line := range []string{
		"[ERR] memberlist: failed\n", "[WARN] memberlist: odd\n", "[INFO] memberlist: news\n",
		"[DEBUG] memberlist: detail\n", "Err: no tag\n", "\n",
	} {
		if n, err := w.Write([]byte(line)); n != len(line) || err != nil {
			t.Errorf("wrote %d, %v", n, err)
		}
	}
	want := `{"level":"warn","from":"gossip","message":"failed"}
{"level":"warn","from":"gossip","message":"odd"}
{"level":"info","from":"gossip","message":"news"}
{"level":"debug","from":"gossip","message":"detail"}
{"level":"debug","from":"gossip","message":"Err: no tag"}
{"level":"debug","from":"gossip"}
`
	if got := out.String(); got != want {
		t.Errorf("got\n%s", got)
	}
	for range 1000 {
		_, _ = w.Write([]byte("[ERR] memberlist: flood\n"))
	}
	if n := strings.Count(out.String(), "flood"); n > 3*linesPerSecond {
		t.Errorf("%d lines of a flood", n)
	}
	w.muted.Store(true)
	before := out.String()
	_, _ = w.Write([]byte("[INFO] memberlist: late\n"))
	if out.String() != before {
		t.Error("it speaks when muted")
	}
}

// memberlist's lines about every restart are not warnings. A line that this node was suspected is
// one.
func TestRoutineLines(t *testing.T) {
	for line, want := range map[string]string{
		"[WARN] memberlist: Refuting a dead message (from: b)":                                             "debug",
		"[WARN] memberlist: Refuting an alive message for 'a' (10.0.0.1:7101) meta:(x VS y), vsn:(1 VS 2)": "debug",
		"[WARN] memberlist: Refuting a suspect message (from: b)":                                          "warn",
		"[ERR] memberlist: Failed to send gossip":                                                          "warn",
		"[INFO] memberlist: Suspect b has failed, no acks received":                                        "info",
	} {
		var out testkit.Log
		if _, err := newLogWriter(zerolog.New(&out)).Write([]byte(line)); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(out.String(), `"level":"`+want+`"`) {
			t.Errorf("%s is logged as %swant %s", line, out.String(), want)
		}
	}
}

func TestUnsentPacketsAreLoggedOnce(t *testing.T) {
	var out testkit.Log
	w := newLogWriter(zerolog.New(&out).Level(zerolog.InfoLevel))
	for i := range 5 {
		_, _ = fmt.Fprintf(w, "[ERR] memberlist: Failed to send gossip to [fd00::%d]:7101: no route", i)
	}
	if n := strings.Count(out.String(), "\n"); n != 1 {
		t.Errorf("%d lines:\n%s", n, out.String())
	}
}

// tcpOnly recognises memberlist's text about a member that answers by TCP only.
// TestContractProbeResults checks that memberlist still uses this text.
func TestTCPOnly(t *testing.T) {
	for text, want := range map[string]string{
		"Was able to connect to n1 over TCP but UDP probes failed, network may be misconfigured": "n1",
		"Was able to connect to a:b over TCP but UDP probes failed":                              "a:b",
		"Was able to connect to n1":               "",
		"Suspect n1 has failed, no acks received": "",
	} {
		if got, ok := tcpOnly([]byte(text)); got != want && ok {
			t.Errorf("%q: %q, %v", text, got, ok)
		}
	}
}
