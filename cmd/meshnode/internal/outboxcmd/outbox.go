package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
)

const outboxLong = `Looks at durable calls, and decides about those that were given up.

A durable call is on the disk of the node that took it until its owner has executed
it, or it is refused for good, expires or is cancelled: then it is a dead letter,
which waits for 'retry' or 'drop'. The calls of one key are made one after the other:
'list' shows under REASON which call a pending one waits for, and how that one fares. RAN is whether a call was
executed: "maybe" if an attempt may have, such as one that a handler without a
transaction answered with an error. A call whose method nobody serves holds up its key
until you cancel it, or for the time of 'meshnode run --give-up-after'.

--addr asks a node that runs; --dir reads the directory of one (its --data-dir),
whether it runs or not. Only the node knows how the attempts of a pending call have
ended. 'cancel', 'retry' and 'drop' of a directory need the node to be stopped.`

const outboxExample = `  meshnode outbox status --dir /var/lib/meshnode
  meshnode outbox list --state dead --addr 127.0.0.1:7101
  meshnode outbox show order-17 -o json
  meshnode outbox retry order-17
  meshnode outbox status -o json | jq .pending`

// outboxFlags are the flags of the outbox commands.
type outboxFlags struct {
	dir   string
	state string
	limit int
}

func newOutbox(a *app) *cobra.Command {
	f := &outboxFlags{}
	cmd := &cobra.Command{
		Use:     "outbox",
		Short:   "Look at durable calls, and decide about dead letters",
		Long:    outboxLong,
		Example: outboxExample,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return unknownCommand(cmd, fmt.Errorf("unknown command %q", args[0]))
			}
			return nil
		},
		RunE:                       func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		SuggestionsMinimumDistance: 2,
	}
	sub := func(use, short, example string, args cobra.PositionalArgs, body boxCommand) *cobra.Command {
		return a.addBoxCommand(cmd, f, &cobra.Command{Use: use, Short: short, Example: example, Args: args}, body)
	}
	sub("status", "Show how many calls wait, since when, and what a recovery would read",
		"  meshnode outbox status --dir /var/lib/meshnode\n  meshnode outbox status -o json | jq .pending", noArgs, func(ctx context.Context, v boxView, _ []string) error {
			return a.boxStatus(ctx, v)
		})
	list := sub("list", "List calls, the oldest first",
		"  meshnode outbox list --state dead\n  meshnode outbox list --state pending -n 20 --dir /var/lib/meshnode", noArgs, func(ctx context.Context, v boxView, _ []string) error {
			return a.boxList(ctx, v, f)
		})
	flagOf(list, &f.state, "state", "s", "", "only those that are pending, later (not due yet), done or dead", parseLetterState)
	completeChoices(list, "state", letterStates())
	flagOf(list, &f.limit, "limit", "n", "1000", "at most `n`", parseCount(1, 1000))
	sub("show ID", "Show one call with its request, and its reply or why it was given up", "  meshnode outbox show order-17", oneID, func(ctx context.Context, v boxView, args []string) error {
		return a.boxShow(ctx, v, args[0])
	})
	sub("retry ID", "Have a dead letter tried again", "  meshnode outbox retry order-17", oneID, func(ctx context.Context, v boxView, args []string) error {
		return a.boxRetry(ctx, v, args[0])
	})
	sub("cancel ID", "End a pending call: it becomes a dead letter", "  meshnode outbox cancel order-17", oneID, func(ctx context.Context, v boxView, args []string) error {
		return a.boxCancel(ctx, v, args[0])
	})
	sub("drop ID", "Forget a dead letter; a pending call is cancelled first", "  meshnode outbox drop order-17", oneID, func(ctx context.Context, v boxView, args []string) error {
		return a.boxDrop(ctx, v, args[0])
	})
	return cmd
}

// boxCommand is what a command does with the outbox that its flags name.
type boxCommand func(ctx context.Context, v boxView, args []string) error

// addBoxCommand adds a command below outbox, with the flags that name an outbox.
func (a *app) addBoxCommand(parent *cobra.Command, f *outboxFlags, cmd *cobra.Command, body boxCommand) *cobra.Command {
	cmd.RunE = action(func(ctx context.Context, cmd *cobra.Command, args []string) (err error) {
		switch {
		case f.dir == "" && given(cmd, "dir"):
			return usagef("--dir needs a directory")
		case f.dir != "" && given(cmd, "addr"):
			if !given(cmd, "dir") { // --dir comes from its variable, so --addr wins
				f.dir = ""
				break
			}
			return usagef("--addr asks a node and --dir reads a directory; give one")
		}
		v, err := a.viewBox(ctx, f, slices.Contains([]string{"cancel", "retry", "drop"}, cmd.Name()))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, v.close()) }()
		return body(ctx, v, args)
	})
	cmd.Flags().StringVarP(&f.dir, "dir", "d", "", "read the data `directory` of a node, or an outbox that a program keeps, instead of asking --addr")
	a.addrFlag(cmd, "ask the node at `host:port`")
	a.outputFlag(cmd)
	parent.AddCommand(cmd)
	return cmd
}

// boxDrop forgets a dead letter. It first cancels a pending call.
func (a *app) boxDrop(ctx context.Context, v boxView, id string) error {
	l, err := v.show(ctx, id)
	switch {
	case err != nil:
		return err
	case l.State == "done":
		return failf(rpc.FailedPrecondition, "%s is done: it was executed, and its result goes by itself; 'drop' is for dead letters and pending calls", id)
	case l.State == "pending" || l.State == "later":
		if l, err = v.cancel(ctx, id); err != nil {
			return err
		}
	}
	return a.boxDropped(ctx, v, l)
}

func letterStates() []string { return []string{"pending", "later", "done", "dead"} }

func parseLetterState(text string) (string, error) {
	for _, s := range letterStates() {
		if text == s {
			return s, nil
		}
	}
	return "", wantOneOf(letterStates())
}

func oneID(_ *cobra.Command, args []string) error {
	switch len(args) {
	case 0:
		return errors.New("no id given; 'meshnode outbox list' shows them")
	case 1:
		return nil
	}
	return fmt.Errorf("unexpected argument %q", args[1])
}

func (a *app) boxStatus(ctx context.Context, v boxView) error {
	s, err := v.status(ctx)
	if err != nil {
		return err
	}
	if a.json() {
		return a.printJSON(s)
	}
	t := newTable("", "")
	t.add("pending", thousands(s.Pending))
	if !s.Oldest.IsZero() {
		t.add("oldest", "taken "+brief(time.Since(s.Oldest))+" ago")
	}
	if s.Blocked > 0 {
		t.add("blocked", thousands(s.Blocked)+" of them wait for another call of their key: 'meshnode outbox list --state pending'")
	}
	if s.Failing > 0 {
		t.add("failing", thousands(s.Failing)+" of them failed when last tried")
	}
	if s.Later > 0 {
		t.add("later", thousands(s.Later)+" calls are not due yet: 'meshnode outbox list --state later'")
	}
	t.add("dead letters", thousands(s.Dead))
	t.add("results kept", thousands(s.Done))
	t.add("log", thousands(s.LogBytes)+" bytes, up to "+s.Position)
	if s.Checkpoint == 0 {
		t.add("checkpoint", "none yet: a recovery reads the whole log")
	} else {
		t.add("checkpoint", strconv.FormatUint(s.Checkpoint, 10)+": a recovery reads it, and the log from there")
	}
	if s.Holds >= 0 {
		t.add("partitions held", thousands(s.Holds))
	}
	if s.Waiting > 0 {
		t.add("waited for", thousands(s.Waiting)+" partitions, whose state is elsewhere")
	}
	for _, one := range s.Silent {
		t.add("silent", one.String())
	}
	if s.Broken != "" {
		t.add("broken", s.Broken)
	}
	return a.printLines(t.lines()[1:]...) // skip the empty heading
}

func (a *app) boxList(ctx context.Context, v boxView, f *outboxFlags) error {
	letters, err := v.list(ctx, f.state, f.limit)
	if err != nil {
		return err
	}
	if a.json() {
		if letters == nil {
			letters = []outbox.CallInfo{}
		}
		return a.printJSON(letters)
	}
	t := newTable("ID", "STATE", "METHOD", "KEY", ">AGE", ">TRIED", "RAN", "REASON")
	for _, l := range letters {
		tried := thousands(l.Attempts)
		if f.dir != "" && l.State == "pending" { // attempts are counted in memory
			tried = "?"
		}
		t.add(l.ID, l.State, l.Method, l.Key, brief(time.Since(l.Enqueued)), tried, ran(l), l.Reason)
	}
	return a.printLines(t.lines()...)
}

// ran returns whether a call was executed: yes, no or maybe.
func ran(l outbox.CallInfo) string {
	switch {
	case l.State == "done":
		return "yes"
	case l.MayHaveRun:
		return "maybe"
	}
	return "no"
}

// decisionJSON is a decision about a call in JSON output.
type decisionJSON struct {
	ID         string `json:"id"`
	State      string `json:"state"` // pending or dropped
	MayHaveRun bool   `json:"may_have_run,omitempty"`
}

// boxRetry makes the outbox try a dead letter again.
func (a *app) boxRetry(ctx context.Context, v boxView, id string) error {
	if err := v.decide(ctx, id, true); err != nil {
		return err
	}
	if a.json() {
		return a.printJSON(decisionJSON{ID: id, State: "pending"})
	}
	return a.printLines(id + " is pending again")
}

// boxDropped drops a dead letter, and says whether the call may have been executed.
func (a *app) boxDropped(ctx context.Context, v boxView, l outbox.CallInfo) error {
	if err := v.decide(ctx, l.ID, false); err != nil {
		return err
	}
	if a.json() {
		return a.printJSON(decisionJSON{ID: l.ID, State: "dropped", MayHaveRun: l.MayHaveRun})
	}
	text := "it was not executed"
	if l.MayHaveRun {
		text = "it may have been executed, which this does not undo"
	}
	return a.printLines(l.ID + " is dropped; " + text + " (" + l.Reason + ")")
}

// boxCancel cancels a call, and says whether it may have been executed.
func (a *app) boxCancel(ctx context.Context, v boxView, id string) error {
	l, err := v.cancel(ctx, id)
	if err != nil {
		return err
	}
	if a.json() {
		return a.printJSON(l)
	}
	text := "cancelled; it was not executed"
	if l.MayHaveRun {
		text = "cancelled; it may have been executed already, which this does not undo"
	}
	return a.printLines(id + " is " + text + " (" + l.Reason + ")")
}

// letterJSON is a call in JSON output, with its request and reply as JSON.
type letterJSON struct {
	outbox.CallInfo
	Request json.RawMessage `json:"request,omitempty"`
	Reply   json.RawMessage `json:"reply,omitempty"`
}

func (a *app) boxShow(ctx context.Context, v boxView, id string) error {
	l, err := v.show(ctx, id)
	if err != nil {
		return err
	}
	out := letterJSON{CallInfo: l, Request: bodyJSON(l.Request), Reply: bodyJSON(l.Reply)}
	out.CallInfo.Request, out.CallInfo.Reply = nil, nil
	return a.printJSON(out)
}

// bodyJSON converts an encoded body to JSON, or to base64 if it is not msgpack.
func bodyJSON(body []byte) json.RawMessage {
	if len(body) == 0 {
		return nil
	}
	if text, err := jsonpack.ToJSON(body); err == nil {
		return text
	}
	text, err := json.Marshal(body)
	if err != nil {
		return nil
	}
	return text
}

// enqueue puts a call into a node's outbox. If wait is set, it then waits until the call has ended,
// at most for timeout.
func (a *app) enqueue(ctx context.Context, req *outbox.EnqueueRequest, wait bool, timeout time.Duration) error {
	c, err := a.dial(ctx)
	if err != nil {
		return callFailure(err, true)
	}
	defer c.Close()
	taken, err := outbox.EnqueueMethod.Call(ctx, c, req)
	notTaken := rpc.NotExecuted(err)
	if errors.Is(err, rpc.Unimplemented) {
		err = failf(rpc.Unimplemented, "the node at %s has no outbox: run it with --data-dir", a.addr)
	}
	if err != nil {
		return callFailure(err, notTaken)
	}
	if !wait {
		if a.json() {
			return a.printJSON(taken)
		}
		return a.printLines(taken.ID)
	}
	fmt.Fprintf(a.stderr, "%s is on the disk; waiting for its end\n", taken.ID)
	out, err := outbox.AwaitMethod.Call(ctx, c, &outbox.AwaitRequest{ID: taken.ID}, rpc.Timeout(timeout))
	if errors.Is(err, rpc.DeadlineExceeded) {
		why := ""
		if l, err := outbox.ShowMethod.Call(ctx, c, &outbox.ShowRequest{ID: taken.ID}, rpc.Timeout(lookTimeout)); err == nil && l.Reason != "" {
			why = " (" + l.Reason + ")"
		}
		return failf(rpc.DeadlineExceeded, "%s has not ended within %v%s; it goes on: 'meshnode outbox show %s --addr %s'", taken.ID, timeout, why, taken.ID, a.addr)
	}
	if err != nil {
		return err
	}
	if out.Code != 0 {
		return failf(rpc.Code(out.Code), "%s is a dead letter: %s: %s", taken.ID, rpc.Code(out.Code), out.Message)
	}
	if a.json() {
		return a.printJSON(struct {
			ID    string          `json:"id"`
			Reply json.RawMessage `json:"reply"`
		}{taken.ID, bodyJSON(out.Reply)})
	}
	return a.printLines(string(bodyJSON(out.Reply)))
}
