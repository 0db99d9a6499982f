package outboxcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/datadir"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
)

// backend is the outbox that a command operates on: a running node's, or one opened from a
// directory.
type backend interface {
	status(ctx context.Context) (outbox.Status, error)
	list(ctx context.Context, state string, limit int) ([]outbox.CallInfo, error)
	show(ctx context.Context, id string) (outbox.CallInfo, error)
	decide(ctx context.Context, id string, retry bool) error
	cancel(ctx context.Context, id string) (outbox.CallInfo, error)
	close() error
}

// openBackend opens the outbox selected by --dir or --addr. A directory is opened read-only unless
// writes is set.
func openBackend(ctx context.Context, a *cli.App, f *outboxFlags, writes bool) (backend, error) {
	if f.dir == "" {
		c, err := a.Dial(ctx)
		if err != nil {
			return nil, err
		}
		return &nodeBackend{c: c, addr: a.Addr}, nil
	}
	dir, err := findOutbox(f.dir)
	if err != nil {
		return nil, err
	}
	box, err := outbox.Open(dir, outbox.Config{ReadOnly: !writes})
	if errors.Is(err, outbox.ErrInUse) {
		return nil, cli.Failf(rpc.FailedPrecondition, "%v: connect to the process with --addr, or stop it", err)
	}
	if err != nil {
		return nil, err
	}
	return &dirBackend{box}, nil
}

// findOutbox returns the outbox path for --dir: a subdirectory if dir is the data directory of
// 'meshnode run', or dir itself for the outbox of an embedded node.
func findOutbox(dir string) (string, error) {
	below := filepath.Join(dir, datadir.OutboxDir)
	for _, place := range []string{below, dir} {
		if outbox.IsDir(place) {
			return place, nil
		}
	}
	return "", cli.Failf(rpc.NotFound, "--dir %s: no outbox there or in %s; want a node's --data-dir, or a directory passed to outbox.Open", dir, below)
}

type dirBackend struct{ box *outbox.Box }

func (l *dirBackend) status(context.Context) (outbox.Status, error) { return l.box.Status(), nil }

func (l *dirBackend) list(_ context.Context, state string, limit int) ([]outbox.CallInfo, error) {
	return l.box.List(limit, func(one outbox.CallInfo) bool { return state == "" || one.State == state }), nil
}

func (l *dirBackend) show(_ context.Context, id string) (outbox.CallInfo, error) {
	return l.box.Show(id)
}

func (l *dirBackend) decide(_ context.Context, id string, retry bool) error {
	if retry {
		return l.box.Retry(id)
	}
	return l.box.Drop(id)
}

func (l *dirBackend) cancel(ctx context.Context, id string) (outbox.CallInfo, error) {
	return l.box.Cancel(ctx, id)
}

func (l *dirBackend) close() error { return l.box.Close() }

type nodeBackend struct {
	c    *client.Client
	addr string
}

// invoke calls one of the outbox's methods on the node.
func invoke[Req, Reply any](ctx context.Context, r *nodeBackend, m rpc.Method[Req, Reply], req *Req) (zero Reply, _ error) {
	reply, err := m.Call(ctx, r.c, req)
	if err != nil {
		return zero, explainNoOutbox(err, r.addr)
	}
	return *reply, nil
}

// explainNoOutbox replaces the error from a node without an outbox with advice on enabling it.
func explainNoOutbox(err error, addr string) error {
	if errors.Is(err, rpc.Unimplemented) {
		return cli.Failf(rpc.Unimplemented, "the node at %s has no outbox: run it with --data-dir, or use a store with --store", addr)
	}
	return err
}

func (r *nodeBackend) status(ctx context.Context) (outbox.Status, error) {
	return invoke(ctx, r, outbox.StatusMethod, &outbox.StatusRequest{})
}

func (r *nodeBackend) list(ctx context.Context, state string, limit int) ([]outbox.CallInfo, error) {
	reply, err := invoke(ctx, r, outbox.ListMethod, &outbox.ListRequest{State: state, Limit: limit})
	return reply.Calls, err
}

func (r *nodeBackend) show(ctx context.Context, id string) (outbox.CallInfo, error) {
	return invoke(ctx, r, outbox.ShowMethod, &outbox.ShowRequest{ID: id})
}

func (r *nodeBackend) decide(ctx context.Context, id string, retry bool) error {
	_, err := invoke(ctx, r, outbox.DecideMethod, &outbox.DecideRequest{ID: id, Retry: retry, Drop: !retry})
	return err
}

func (r *nodeBackend) cancel(ctx context.Context, id string) (outbox.CallInfo, error) {
	reply, err := invoke(ctx, r, outbox.DecideMethod, &outbox.DecideRequest{ID: id, Cancel: true})
	if err != nil {
		return outbox.CallInfo{}, err
	}
	if reply.Canceled == nil {
		return outbox.CallInfo{}, cli.Failf(rpc.Internal, "the node at %s did not return the canceled call", r.addr)
	}
	return *reply.Canceled, nil
}

func (r *nodeBackend) close() error {
	r.c.Close()
	return nil
}

// Enqueue adds a call to the outbox of the node at --addr. If wait is set, it waits up to timeout
// for the result and prints it; otherwise it prints the call's ID.
func Enqueue(ctx context.Context, a *cli.App, req *outbox.EnqueueRequest, wait bool, timeout time.Duration) error {
	c, err := a.Dial(ctx)
	if err != nil {
		return cli.CallFailure(err, true)
	}
	defer c.Close()
	accepted, err := outbox.EnqueueMethod.Call(ctx, c, req)
	if err != nil {
		return cli.CallFailure(explainNoOutbox(err, a.Addr), rpc.NotExecuted(err))
	}
	if !wait {
		return a.Print(accepted, accepted.ID)
	}
	fmt.Fprintf(a.Stderr, "%s is persisted; waiting for its result\n", accepted.ID)
	out, err := outbox.AwaitMethod.Call(ctx, c, &outbox.AwaitRequest{ID: accepted.ID}, rpc.Timeout(timeout))
	if errors.Is(err, rpc.DeadlineExceeded) {
		why := ""
		if l, err := outbox.ShowMethod.Call(ctx, c, &outbox.ShowRequest{ID: accepted.ID}, rpc.Timeout(cli.PollTimeout)); err == nil && l.Reason != "" {
			why = " (" + l.Reason + ")"
		}
		return cli.Failf(rpc.DeadlineExceeded, "%s has not completed within %v%s and is still pending: 'meshnode outbox show %s --addr %s'", accepted.ID, timeout, why, accepted.ID, a.Addr)
	}
	if err != nil {
		return err
	}
	if out.Code != 0 {
		return cli.Failf(rpc.Code(out.Code), "%s is a dead letter: %s: %s", accepted.ID, rpc.Code(out.Code), out.Message)
	}
	reply := bodyJSON(out.Reply)
	return a.Print(struct {
		ID    string          `json:"id"`
		Reply json.RawMessage `json:"reply"`
	}{accepted.ID, reply}, string(reply))
}
