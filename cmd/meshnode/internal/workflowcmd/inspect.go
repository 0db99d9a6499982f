package workflowcmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

func newList(a *cli.App) *cobra.Command {
	req := entityrpc.FindRequest{Index: wf.StatusIndex, Reverse: true}
	var status string
	var limit int
	cmd := &cobra.Command{
		Use:     "list [WORKFLOW]",
		Short:   "List runs by status, the unfinished ones first",
		Args:    cli.ArgCount(0, 1, "want at most one workflow"),
		Example: "  meshnode workflow list\n  meshnode workflow list checkout --status failed -o json | jq -r '.runs[].id'",
	}
	cmd.RunE = a.WithClient(func(ctx context.Context, c rpc.Caller, args []string) error {
		names, err := workflows(ctx, c, args)
		if err != nil {
			return err
		}
		if status != "any" {
			req.Equals = &status
		}
		runs := []map[string]any{}
		more := false
		table := render.NewTable("WORKFLOW", "ID", "STATUS")
		for _, name := range names {
			found, err := find(ctx, c, name, req, limit+1)
			if err != nil {
				return err
			}
			more = more || len(found) > limit
			for _, m := range found[:min(len(found), limit)] {
				runs = append(runs, map[string]any{"workflow": name, "id": m.Key, "status": m.Value})
				table.Add(name, render.Printable(m.Key), render.Printable(fmt.Sprint(m.Value)))
			}
		}
		if more && !a.JSON() {
			defer fmt.Fprintln(a.Stderr, "there are more; raise --limit, or give --status or --prefix")
		}
		return a.Print(map[string]any{"runs": runs, "more": more}, table.Lines()...)
	})
	statuses := []string{"any", wf.Running, wf.Waiting, wf.Paused, wf.Completed, wf.Failed, wf.Canceled}
	cli.ChoiceFlag(cmd, &status, "status", "", "any", "list only runs with this `status`: "+strings.Join(statuses, ", "), statuses...)
	cmd.Flags().StringVar(&req.KeyPrefix, "prefix", "", "list only ids that start with this `text`")
	cli.Flag(cmd, &limit, "limit", "n", "100", "list at most `n` runs of each workflow", cli.ParseCount(1, 1_000_000))
	return cmd
}

// find returns up to limit runs. The entity of a cron schedule has no status, so it never matches.
func find(ctx context.Context, c rpc.Caller, workflow string, req entityrpc.FindRequest, limit int) (all []entityrpc.Match, _ error) {
	for {
		req.Limit = min(limit-len(all), entityrpc.PageSize)
		page, err := entityrpc.Of(workflow).Find.Call(ctx, c, &req, rpc.Key(req.KeyPrefix))
		if err != nil {
			return nil, err
		}
		all = append(all, page.Entities...)
		req.Cursor = page.Next
		if req.Cursor == "" || len(all) >= limit {
			return all, nil
		}
	}
}

// details is the JSON output of show.
type details struct {
	*wf.Status
	Journal []any `json:"journal"`
}

func newShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show WORKFLOW ID",
		Short:   "Show a run's timeline of steps, attempts, errors and waits",
		Args:    workflowAndID(),
		Example: "  meshnode workflow show checkout order-7\n  meshnode workflow show checkout order-7 -o json | jq .journal",
		RunE:    withRun(a, show),
	}
}

func show(ctx context.Context, r *run, _ []string) error {
	s, err := r.Status.Call(ctx, r.client, nil, rpc.Key(r.id))
	if err != nil {
		return err
	}
	out := details{Status: s}
	began := map[wf.Op]int64{}
	table := render.NewTable("TIME", "OPERATION", ">TOOK", "OUTCOME")
	for left := int(s.Entries); left > 0; left = int(s.Entries) - len(out.Journal) {
		page, err := r.Journal.Call(ctx, r.client, &wf.JournalRequest{From: int64(len(out.Journal))}, rpc.Key(r.id))
		if err != nil {
			return err
		}
		if len(*page) == 0 { // the run has continued with an empty journal
			break
		}
		for _, e := range (*page)[:min(left, len(*page))] {
			took := ""
			if e.Type == wf.EntryWait {
				began[e.Op] = e.Time
			} else if since := cmp.Or(e.Began, began[e.Op]); since != 0 {
				took = duration(e.Time - since)
			}
			table.Add(timestamp(e.Time), render.Printable(cmp.Or(string(e.Op), e.Type)), took, render.OneLine(outcome(&e)))
			encoded, _ := rpc.Encode(nil, &e) // it was just decoded
			out.Journal = append(out.Journal, jsonpack.Printable(encoded))
		}
	}
	for _, step := range s.Steps {
		at := ""
		state := "is queued"
		if step.Began != 0 {
			at = timestamp(step.Began)
			state = "is running"
		}
		table.Add(at, render.Printable(string(step.Op)), "", fmt.Sprintf("attempt %d %s on %s", step.Attempt, state, s.Node))
	}
	return r.app.Print(out, append([]string{r.describe(s), ""}, table.Lines()...)...)
}

func outcome(e *wf.Entry) string {
	switch waits := e.Type == wf.EntryWait; {
	case e.Error != nil && e.Error.Canceled:
		return "canceled"
	case e.Error != nil && e.Type == wf.EntryAttempt && e.Due != 0:
		return fmt.Sprintf("error %d: %s; retry in %s", e.Error.Status, e.Error.Detail, duration(e.Delay))
	case e.Error != nil:
		return fmt.Sprintf("error %d: %s", e.Error.Status, e.Error.Detail)
	case waits && e.Target != nil:
		return "waits for " + e.Target.String()
	case waits && e.Due != 0:
		return "waits until " + timestamp(e.Time+e.Delay)
	case waits:
		return "waits"
	case len(e.Value) > 0:
		return render.Truncate(jsonText(jsonpack.Printable(e.Value)), 80)
	case e.Op.Type() == wf.OpSignal:
		return "timed out"
	case e.Type == wf.EntryPatch:
		return e.ID
	}
	return "ok"
}

func timestamp(ms int64) string { return time.UnixMilli(ms).Format(time.DateTime) }

func duration(ms int64) string { return (time.Duration(max(ms, 0)) * time.Millisecond).String() }
