// Package outboxcmd implements the outbox command, which inspects and manages durable calls on a
// running node or in a directory, and the enqueuing for call --durable.
package outboxcmd

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
)

const outboxLong = `Inspects the outbox, which keeps the durable calls of a node without a store.

A durable call stays on the disk of the node that accepted it until the key's owner
has executed it. A call that fails permanently, expires or is canceled becomes a dead
letter, which stays until you 'retry' or 'drop' it.

Calls for one key execute in order. In 'list', REASON shows which call a pending call
is blocked on, and that call's status. RAN shows whether a call was executed; it is
"maybe" if an attempt may have had an effect, such as when a non-transactional handler
returned an error. A call whose method no node serves blocks its key until you cancel
it or the node's --give-up-after expires.

--addr queries a running node. --dir reads a node's --data-dir, whether or not the node
is running, but cannot show the attempts of pending calls. With --dir, 'cancel', 'retry'
and 'drop' require the node to be stopped.`

const outboxExample = `  meshnode outbox status --dir /var/lib/meshnode
  meshnode outbox list --state dead --addr 127.0.0.1:7101
  meshnode outbox show order-17 -o json
  meshnode outbox retry order-17
  meshnode outbox status -o json | jq .pending`

type outboxFlags struct {
	dir   string
	state string
	limit int
}

// Commands returns the outbox command.
func Commands(a *cli.App) []*cobra.Command {
	f := &outboxFlags{}
	cmd := cli.Parent(&cobra.Command{Use: "outbox", Short: "Like queue, for the outbox of a node without a store", Long: outboxLong, Example: outboxExample})
	addSubcommand(a, cmd, f, &cobra.Command{
		Use: "status", Short: "Show the backlog and the state of the log", Args: cli.NoArgs,
		Example: "  meshnode outbox status --dir /var/lib/meshnode\n  meshnode outbox status -o json | jq .pending",
	}, func(ctx context.Context, box backend, _ []string) error { return runStatus(ctx, a, box) })
	list := addSubcommand(a, cmd, f, &cobra.Command{
		Use: "list", Short: "List calls, oldest first", Args: cli.NoArgs,
		Example: "  meshnode outbox list --state dead\n  meshnode outbox list --state pending -n 20 --dir /var/lib/meshnode",
	}, func(ctx context.Context, box backend, _ []string) error { return runList(ctx, a, box, f) })
	cli.ChoiceFlag(list, &f.state, "state", "s", "", "list only calls in this `state`: pending, later (not yet due), done or dead",
		"pending", "later", "done", "dead")
	cli.Flag(list, &f.limit, "limit", "n", "1000", "list at most `n` calls", cli.ParseCount(1, 1000))
	byID := func(name, short string, body func(context.Context, *cli.App, backend, string) error) {
		addSubcommand(a, cmd, f, &cobra.Command{Use: name + " ID", Short: short, Example: "  meshnode outbox " + name + " order-17", Args: oneID},
			func(ctx context.Context, box backend, args []string) error { return body(ctx, a, box, args[0]) })
	}
	byID("show", "Show a call's request, and its reply or failure reason", runShow)
	byID("retry", "Retry a dead letter", runRetry)
	byID("cancel", "Cancel a pending call, making it a dead letter", runCancel)
	byID("drop", "Delete a dead letter, or cancel and delete a pending call", runDrop)
	return []*cobra.Command{cmd}
}

// subcommand is the body of an outbox subcommand.
type subcommand func(ctx context.Context, box backend, args []string) error

// addSubcommand adds cmd to parent. cmd runs body on the outbox that --dir or --addr selects.
func addSubcommand(a *cli.App, parent *cobra.Command, f *outboxFlags, cmd *cobra.Command, body subcommand) *cobra.Command {
	cmd.RunE = cli.Action(func(ctx context.Context, cmd *cobra.Command, args []string) (err error) {
		switch {
		case f.dir == "" && cli.Given(cmd, "dir"):
			return cli.Usagef("--dir needs a directory")
		case f.dir != "" && cli.Given(cmd, "addr"):
			if !cli.Given(cmd, "dir") { // --dir came from the environment, so --addr wins
				f.dir = ""
				break
			}
			return cli.Usagef("--addr and --dir are mutually exclusive; give one")
		}
		box, err := openBackend(ctx, a, f, slices.Contains([]string{"cancel", "retry", "drop"}, cmd.Name()))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, box.close()) }()
		return body(ctx, box, args)
	})
	cmd.Flags().StringVarP(&f.dir, "dir", "d", "", "read a node's data `directory`, or an outbox directory, instead of connecting to --addr")
	a.AddrFlag(cmd, "`host:port` of the node")
	a.OutputFlag(cmd)
	parent.AddCommand(cmd)
	return cmd
}

// runDrop deletes a dead letter. It cancels a pending call first.
func runDrop(ctx context.Context, a *cli.App, box backend, id string) error {
	call, err := box.show(ctx, id)
	switch {
	case err != nil:
		return err
	case call.State == "done":
		return cli.Failf(rpc.FailedPrecondition, "%s was executed and its result expires automatically; 'drop' applies to dead letters and pending calls", id)
	case call.State == "pending" || call.State == "later":
		if call, err = box.cancel(ctx, id); err != nil {
			return err
		}
	}
	return dropDeadLetter(ctx, a, box, call)
}

func oneID(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return errors.New("no id given; 'meshnode outbox list' shows them")
	}
	return cli.NoArgs(cmd, args[1:])
}

func runStatus(ctx context.Context, a *cli.App, box backend) error {
	s, err := box.status(ctx)
	if err != nil {
		return err
	}
	t := render.NewTable("", "")
	t.Add("pending", render.Thousands(s.Pending))
	if !s.Oldest.IsZero() {
		t.Add("oldest", "accepted "+render.Duration(time.Since(s.Oldest))+" ago")
	}
	if s.Blocked > 0 {
		t.Add("blocked", render.Thousands(s.Blocked)+" of them wait for another call of their key: 'meshnode outbox list --state pending'")
	}
	if s.Failing > 0 {
		t.Add("failing", render.Thousands(s.Failing)+" of them failed when last tried")
	}
	if s.Later > 0 {
		t.Add("later", render.Thousands(s.Later)+" calls are not due yet: 'meshnode outbox list --state later'")
	}
	t.Add("dead letters", render.Thousands(s.Dead))
	t.Add("results kept", render.Thousands(s.Done))
	t.Add("log", render.Thousands(s.LogBytes)+" bytes, up to "+s.Position)
	if s.Checkpoint == 0 {
		t.Add("checkpoint", "none yet: a recovery reads the whole log")
	} else {
		t.Add("checkpoint", strconv.FormatUint(s.Checkpoint, 10)+": a recovery reads it, and the log from there")
	}
	if s.Holds >= 0 {
		t.Add("partitions held", render.Thousands(s.Holds))
	}
	if s.Waiting > 0 {
		t.Add("waited for", render.Thousands(s.Waiting)+" partitions, whose state is elsewhere")
	}
	for _, one := range s.Silent {
		t.Add("silent", one.String())
	}
	if s.Broken != "" {
		t.Add("broken", s.Broken)
	}
	return a.Print(s, t.Lines()[1:]...) // skip the empty heading
}

func runList(ctx context.Context, a *cli.App, box backend, f *outboxFlags) error {
	calls, err := box.list(ctx, f.state, f.limit)
	if err != nil {
		return err
	}
	if calls == nil {
		calls = []outbox.CallInfo{} // [] instead of null in JSON
	}
	t := render.NewTable("ID", "STATE", "METHOD", "KEY", ">AGE", ">TRIED", "RAN", "REASON")
	for _, call := range calls {
		tried := render.Thousands(call.Attempts)
		if f.dir != "" && call.State == "pending" { // attempt counts are not persisted
			tried = "?"
		}
		t.Add(call.ID, call.State, call.Method, call.Key, render.Duration(time.Since(call.Enqueued)), tried, ran(call), call.Reason)
	}
	return a.Print(calls, t.Lines()...)
}

// ran returns whether a call was executed: yes, no or maybe.
func ran(call outbox.CallInfo) string {
	switch {
	case call.State == "done":
		return "yes"
	case call.MayHaveRun:
		return "maybe"
	}
	return "no"
}

// decisionJSON is the JSON output of retry and drop.
type decisionJSON struct {
	ID         string `json:"id"`
	State      string `json:"state"` // pending or dropped
	MayHaveRun bool   `json:"may_have_run,omitempty"`
}

// runRetry requeues a dead letter.
func runRetry(ctx context.Context, a *cli.App, box backend, id string) error {
	if err := box.decide(ctx, id, true); err != nil {
		return err
	}
	return a.Print(decisionJSON{ID: id, State: "pending"}, id+" is pending again")
}

// dropDeadLetter deletes call and prints whether it may have been executed.
func dropDeadLetter(ctx context.Context, a *cli.App, box backend, call outbox.CallInfo) error {
	if err := box.decide(ctx, call.ID, false); err != nil {
		return err
	}
	text := "it was not executed"
	if call.MayHaveRun {
		text = "it may have been executed, which this does not undo"
	}
	return a.Print(decisionJSON{ID: call.ID, State: "dropped", MayHaveRun: call.MayHaveRun}, call.ID+" is dropped; "+text+" ("+call.Reason+")")
}

// runCancel cancels a call and prints whether it may have been executed.
func runCancel(ctx context.Context, a *cli.App, box backend, id string) error {
	call, err := box.cancel(ctx, id)
	if err != nil {
		return err
	}
	text := "cancelled; it was not executed"
	if call.MayHaveRun {
		text = "cancelled; it may have been executed already, which this does not undo"
	}
	return a.Print(call, id+" is "+text+" ("+call.Reason+")")
}

// callJSON is a durable call in JSON output, with its request and reply decoded.
type callJSON struct {
	outbox.CallInfo
	Request json.RawMessage `json:"request,omitempty"`
	Reply   json.RawMessage `json:"reply,omitempty"`
}

func runShow(ctx context.Context, a *cli.App, box backend, id string) error {
	call, err := box.show(ctx, id)
	if err != nil {
		return err
	}
	out := callJSON{CallInfo: call, Request: bodyJSON(call.Request), Reply: bodyJSON(call.Reply)}
	out.CallInfo.Request, out.CallInfo.Reply = nil, nil
	return a.PrintJSON(out)
}

// bodyJSON converts an encoded body to JSON, or to base64 if it is not msgpack.
func bodyJSON(body []byte) json.RawMessage {
	if len(body) == 0 {
		return nil
	}
	if text, err := jsonpack.ToJSON(body); err == nil {
		return text
	}
	text, _ := json.Marshal(body) // cannot fail for bytes
	return text
}
