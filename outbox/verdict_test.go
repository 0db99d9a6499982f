package outbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// The table of verdicts in docs/outbox.md matches Judge for each code.
func TestVerdictsDocumented(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../docs/outbox.md")
	if err != nil {
		t.Fatal(err)
	}
	said := map[string]string{}
	for _, row := range regexp.MustCompile("(?m)^\\| ((?:`\\w+`(?:, )?)+|[a-z ]+) \\| ([^|]+) \\|$").FindAllStringSubmatch(string(text), -1) {
		for _, name := range strings.Split(row[1], ", ") {
			said[strings.Trim(name, "`")] = row[2]
		}
	}
	for _, c := range dispatch.Codes() {
		if c == rpc.OK {
			continue
		}
		if got := Judge(rpc.Errorf(c, "x")).String(); said[c.String()] != got {
			t.Errorf("%s: %s, and the document says %q", c, got, said[c.String()])
		}
	}
	if got := Judge(rpc.Errorf(99, "x")).String(); said["a code that this version does not know"] != got {
		t.Errorf("a newer code: %s, and the document says %q", got, said["a code that this version does not know"])
	}
	for _, c := range []rpc.Code{rpc.Internal, rpc.Unavailable} { // Unavailable: nodes crashed with a call that the handler made
		if got := Judge(rpc.Errorf(c, "x").After(rpc.NeverRetry)).String(); said["any code that says never to retry"] != got {
			t.Errorf("NeverRetry: %s; %v", got, said)
		}
	}
}

// A call to a method that no node serves becomes a dead letter in the end, with the reason. The
// calls behind it are made.
func TestRefusedForLong(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.cfg.GiveUpAfter = 100 * time.Millisecond
	a := h.start("a")
	at := time.Now()
	poison, err := typo.Enqueue(h.within(), a.box, &add{N: 1}, rpc.Key("k"))
	if err != nil {
		t.Fatal(err)
	}
	after := a.enqueue("k", &add{N: 1})
	if _, err := a.await(poison); !errors.Is(err, rpc.Unimplemented) || !strings.Contains(err.Error(), "test.Ad") {
		t.Errorf("%v", err)
	}
	if took := time.Since(at); took < h.cfg.GiveUpAfter {
		t.Errorf("given up after %v", took)
	}
	if s, err := a.await(after); err != nil || *s != (sum{1, 1}) {
		t.Errorf("%+v, %v", s, err)
	}
}

// A call that the owner refuses only for a while is made, because the owner may be upgraded.
func TestRefusedForAWhile(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	poison := a.poison("k")
	a.crash()
	h.serve = func(m *machine) { Handle(m.box, m.n, typo, m.add) }
	a = h.start("a")
	if s, err := a.await(poison); err != nil || *s != (sum{1, 1}) {
		t.Errorf("%+v, %v", s, err)
	}
}

// The application judges errors. If its code does not return, there or in a client interceptor,
// only that attempt fails. The same worker makes the next calls.
func TestJudge(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.cfg.Concurrency = 1
	h.cfg.Judge = func(err *rpc.Error) Verdict {
		switch err.Code {
		case rpc.NotFound:
			panic("on purpose")
		case rpc.AlreadyExists:
			runtime.Goexit()
		case rpc.Internal:
			return GiveUp
		}
		return TryAgain
	}
	h.node = func(cfg *node.Config) {
		cfg.Interceptors.Client = append(cfg.Interceptors.Client, func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
			switch call.Metadata["how"] {
			case "panic":
				panic("on purpose")
			case "exit":
				runtime.Goexit()
			}
			return next(ctx, call)
		})
	}
	a := h.start("a")
	if _, err := a.await(a.enqueue("k", &add{N: 1, Fail: "Internal"})); !errors.Is(err, rpc.Internal) {
		t.Errorf("%v", err)
	}
	waits := []string{
		a.enqueue("1", &add{N: 1, Fail: "NotFound"}),
		a.enqueue("2", &add{N: 1, Fail: "AlreadyExists"}),
		a.enqueue("3", &add{N: 1}, rpc.WithMetadata("how", "exit")),
		a.enqueue("4", &add{N: 1, Fail: "Unavailable"}),
	}
	for _, id := range waits {
		h.until("it was tried twice", func() error {
			if info := a.show(id); info.Attempts < 2 || info.State != "pending" || info.Reason == "" {
				return fmt.Errorf("%+v", info)
			}
			return nil
		})
	}
	if _, err := a.await(a.enqueue("5", &add{N: 1}, rpc.WithMetadata("how", "panic"))); !errors.Is(err, rpc.Internal) {
		t.Errorf("%v", err)
	}
	if _, err := a.await(a.enqueue("6", &add{N: 1})); err != nil {
		t.Error(err)
	}
}

// A call that can never be delivered is refused when it is enqueued, also by a handler.
func TestUnfit(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	refused := make(chan error, 5)
	h.serve = func(m *machine) {
		Handle(m.box, m.n, typo, func(ctx context.Context, tx *Tx, _ *add) (*sum, error) {
			for _, c := range unfit() {
				_, err := tx.Add(ctx, c)
				refused <- err
			}
			return nil, nil
		})
	}
	a := h.start("a")
	for _, c := range unfit() {
		if _, err := a.box.Add(t.Context(), c); !errors.Is(err, rpc.InvalidArgument) {
			t.Errorf("%+v: %v", c, err)
		}
	}
	if _, err := typo.Call(h.within(), a.n, &add{}, rpc.Key("k")); err != nil {
		t.Fatal(err)
	}
	for _, c := range unfit() {
		if err := <-refused; !errors.Is(err, rpc.InvalidArgument) {
			t.Errorf("by a handler: %+v: %v", c, err)
		}
	}
}

func unfit() []rpc.DurableCall {
	return []rpc.DurableCall{
		{Method: "a b", Key: "k"},
		{Method: "test.Add"},
		{Method: "test.Add", Key: "k", ID: strings.Repeat("x", rpcspec.MaxID+1)},
		{Method: "test.Add", Key: "k", Metadata: rpc.Metadata{"k": strings.Repeat("x", maxMetadata)}},
		{Method: "test.Add", Key: "k", Metadata: rpc.Metadata{headerKey: "x"}},
	}
}

// Once a caller learns that a call was refused, the refusal is on disk. If the process dies at that
// moment, the call is not made after all.
func TestRefusalIsDurable(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	for range 5 {
		id := a.enqueue("k", &add{N: 1, Fail: "FailedPrecondition"})
		if _, err := a.await(id); !errors.Is(err, rpc.FailedPrecondition) {
			t.Fatal(err)
		}
		found, err := Open(a.dir, Config{ReadOnly: true}) // the state that kill -9 would leave
		if err != nil {
			t.Fatal(err)
		}
		if info, err := found.Show(id); err != nil || info.State != "dead" {
			t.Errorf("%+v, %v", info, err)
		}
		if err := found.Close(); err != nil {
			t.Error(err)
		}
	}
}

// The time for which an owner may refuse a call continues across restarts of the sender. It starts
// anew when an operator retries the call.
func TestRefusedSinceBefore(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	nobody := rpc.NewMethod[add, sum]("test.Nobody")
	a := h.start("a")
	id, err := nobody.Enqueue(h.within(), a.box, &add{}, rpc.Key("k"))
	if err != nil {
		t.Fatal(err)
	}
	givesUp := func() (at time.Time) {
		t.Helper()
		h.until("it is refused", func() error {
			info := a.show(id)
			if at = info.GivesUp; at.IsZero() {
				return fmt.Errorf("%+v", info)
			}
			return nil
		})
		return at
	}
	first := givesUp()
	for range 2 {
		a.crash()
		a = h.start("a")
		if at := givesUp(); !at.Equal(first) {
			t.Errorf("%v after a restart, %v before", at, first)
		}
		if err := a.box.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	a.crash()
	h.cfg.GiveUpAfter = time.Millisecond
	a = h.start("a")
	if _, err := nobody.Await(h.within(), a.box, id); !errors.Is(err, rpc.Unimplemented) {
		t.Errorf("%v", err)
	}
	a.crash()
	h.cfg.GiveUpAfter = DefaultGiveUpAfter
	a = h.start("a")
	if err := a.box.Retry(id); err != nil {
		t.Fatal(err)
	}
	again := givesUp()
	a.crash()
	a = h.start("a")
	if at := givesUp(); !at.Equal(again) || !at.After(first) {
		t.Errorf("%v after a restart, %v before, %v at first", at, again, first)
	}
}
