package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/clitest"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/datadir"
	"github.com/meshnode/meshnode/outbox"
)

// callState is the part of outbox show's output that the tests check.
type callState struct{ State, Reason string }

// The commands enqueue durable calls, wait for them, and show them, both from the node and from its
// directory. They also cancel, retry and drop them.
func TestOutbox(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	common := []string{"run", "--bootstrap", "--bind", "127.0.0.1:0", "--profile", "local", "--data-dir", dir, "--name", "a"}
	a := meshnode.Start(t, common...)
	addr := a.Addr(t)
	a.WaitReady(t)
	at := func(args ...string) []string { return append(args, "--addr", addr) }

	reply := clitest.Decode[struct {
		ID    string
		Reply struct{ Node, Data string }
	}](t, meshnode.MustRun(t, at("call", "mesh.Echo", `{"data":"hi"}`, "--key", "k", "--durable", "--id", "one", "-o", "json")...))
	if reply.ID != "one" || reply.Reply.Node != "a" {
		t.Errorf("%+v", reply)
	}
	if r := meshnode.Run(t, "", at("call", "mesh.Echo", `{"data":"other"}`, "--key", "k", "--durable", "--id", "one")...); r.Status != cli.ExitFailure || !strings.Contains(r.Stderr, "another") {
		t.Errorf("another call under the same id: %+v", r)
	}
	if r := meshnode.Run(t, "", at("call", "mesh.Echo", "--peer", "a", "--durable")...); r.Status != cli.ExitUsage {
		t.Errorf("a durable call without key: %+v", r)
	}
	late := strings.TrimSpace(meshnode.MustRun(t, at("call", "no.Such", "--key", "k", "--durable", "--no-wait", "--expire", "50ms")...))
	clitest.WaitFor(t, func() bool {
		l := clitest.Decode[callState](t, meshnode.MustRun(t, at("outbox", "show", late)...))
		return l.State == "dead" && strings.Contains(l.Reason, "expired")
	})
	reminder := strings.TrimSpace(meshnode.MustRun(t, at("call", "mesh.Echo", "--key", "k", "--durable", "--delay", "1h")...))
	if l := clitest.Decode[callState](t, meshnode.MustRun(t, at("outbox", "show", reminder)...)); l.State != "later" || !strings.HasPrefix(l.Reason, "due at ") {
		t.Errorf("%+v", l)
	}
	if text := meshnode.MustRun(t, at("outbox", "status")...); !strings.Contains(text, "1 calls are not due yet") {
		t.Errorf("%s", text)
	}
	meshnode.MustRun(t, at("outbox", "drop", reminder)...)
	poison := strings.TrimSpace(meshnode.MustRun(t, at("call", "no.Such", "--key", "k", "--durable", "--no-wait")...))
	behind := strings.TrimSpace(meshnode.MustRun(t, at("call", "mesh.Echo", "--key", "k", "--durable", "--no-wait")...))
	clitest.WaitFor(t, func() bool {
		return strings.Contains(meshnode.MustRun(t, at("outbox", "status")...), "1 of them failed when last tried")
	})
	if list := meshnode.MustRun(t, at("outbox", "list", "--state", "pending")...); !strings.Contains(list, "waits for "+poison+" (no.Such") {
		t.Errorf("%s", list)
	}
	if text := meshnode.MustRun(t, at("outbox", "status")...); !strings.Contains(text, "1 of them wait for another call") {
		t.Errorf("%s", text)
	}
	if text := meshnode.MustRun(t, at("outbox", "cancel", poison)...); !strings.Contains(text, "it was not executed") || !strings.Contains(text, "no.Such") {
		t.Errorf("%s", text)
	}
	clitest.WaitFor(t, func() bool {
		return clitest.Decode[callState](t, meshnode.MustRun(t, at("outbox", "show", behind)...)).State == "done"
	})
	meshnode.MustRun(t, at("outbox", "drop", poison)...)
	poison = strings.TrimSpace(meshnode.MustRun(t, at("call", "no.Such", "--key", "k", "--durable", "--no-wait")...))
	if text := meshnode.MustRun(t, at("outbox", "drop", poison)...); !strings.Contains(text, poison+" is dropped") {
		t.Errorf("drop of a pending call: %s", text)
	}
	if r := meshnode.Run(t, "", at("outbox", "show", poison)...); r.Status != cli.ExitFailure {
		t.Errorf("dropped: %+v", r)
	}
	if list := meshnode.MustRun(t, at("outbox", "list", "--state", "dead")...); !strings.Contains(list, late) || strings.Contains(list, "one ") {
		t.Errorf("%s", list)
	}
	clitest.WaitFor(t, func() bool {
		s := clitest.Decode[outbox.Status](t, meshnode.MustRun(t, at("outbox", "status", "-o", "json")...))
		return s.Dead == 1 && s.Done == 2 && s.Holds == 0 // the daemon has no handlers with state
	})
	if r := meshnode.Run(t, "", "outbox", "drop", late, "--dir", dir); r.Status != cli.ExitFailure || !strings.Contains(r.Stderr, "--addr") {
		t.Errorf("drop in a directory in use: %+v", r)
	}
	a.MustStop(t)
	if text := meshnode.MustRun(t, "outbox", "status", "--dir", dir); !strings.Contains(text, "dead letters") || strings.Contains(text, "partitions held") {
		t.Errorf("%s", text)
	}
	if r := meshnode.Run(t, "", "outbox", "drop", late, "--dir", filepath.Dir(dir)); r.Status != cli.ExitFailure || !strings.Contains(r.Stderr, "no outbox there") {
		t.Errorf("drop in a directory without an outbox: %+v", r)
	}
	if _, err := os.Stat(filepath.Join(filepath.Dir(dir), datadir.OutboxDir)); err == nil {
		t.Error("looking for an outbox has made one")
	}
	meshnode.MustRun(t, "outbox", "drop", late, "--dir", filepath.Join(dir, datadir.OutboxDir)) // the outbox folder itself works too
	if list := clitest.Decode[[]outbox.CallInfo](t, meshnode.MustRun(t, "outbox", "list", "--dir", dir, "-o", "json")); len(list) != 2 || list[0].ID != "one" {
		t.Errorf("%+v", list)
	}
	if r := meshnode.Run(t, "", "outbox", "show", late, "--dir", dir); r.Status != cli.ExitFailure {
		t.Errorf("%+v", r)
	}
}

// The command reports why a call to a misspelled method is pending. The call becomes a dead letter
// when --give-up-after has passed.
func TestDurableCallToUnknownMethod(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	run := []string{"run", "--bind", "127.0.0.1:0", "--bootstrap", "--profile", "local", "--data-dir", dir, "--name", "a"}
	a := meshnode.Start(t, run...)
	addr := a.Addr(t)
	a.WaitReady(t)
	clitest.WaitFor(t, func() bool {
		r := meshnode.Run(t, "", "call", "mesh.Ecko", "--key", "k", "--durable", "--id", "typo", "--timeout", "20ms", "--addr", addr)
		return strings.Contains(r.Stderr, "(Unimplemented: ") && strings.Contains(r.Stderr, "show typo --addr "+addr)
	})
	a.Stop()
	a.Wait(t)
	if list := meshnode.MustRun(t, "outbox", "list", "--dir", dir); !strings.Contains(list, " ? ") || !strings.Contains(list, "ask the node") {
		t.Errorf("the directory does not know the attempts:\n%s", list)
	}
	a = meshnode.Start(t, append(run, "--give-up-after", "1ms")...)
	clitest.WaitFor(t, func() bool {
		return clitest.LogField(a.Stderr.String(), "a durable call is given up: it is a dead letter now", "node") == "a"
	})
}

// For a node without a data directory, the commands say how it gets an outbox.
func TestNoOutbox(t *testing.T) {
	t.Parallel()
	n := clitest.StartCluster(t, 1)[0]
	for _, args := range [][]string{
		{"outbox", "status"},
		{"outbox", "list"},
		{"outbox", "show", "x"},
		{"outbox", "retry", "x"},
		{"outbox", "drop", "x"},
		{"outbox", "cancel", "x"},
		{"call", "mesh.Echo", "--key", "k", "--durable"},
	} {
		if r := meshnode.Run(t, "", append(args, "--addr", n.Addr().String())...); r.Status != cli.ExitFailure || !strings.Contains(r.Stderr, "--data-dir") {
			t.Errorf("%q: %+v", args, r)
		}
	}
	if r := meshnode.Run(t, "", "outbox", "retry"); r.Status != cli.ExitUsage {
		t.Errorf("%+v", r)
	}
}
