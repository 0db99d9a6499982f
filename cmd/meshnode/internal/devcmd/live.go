package devcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/rpc"
)

const liveInterval = 250 * time.Millisecond

// runLive displays the cluster until ctx is canceled or all processes have exited.
func runLive(ctx context.Context, a *cli.App, w *watcher, f *devFlags) error {
	show := viewFor(a, f)
	ticker := time.NewTicker(liveInterval)
	defer ticker.Stop()
	for began := time.Now(); ; {
		s := w.poll(ctx)
		if ctx.Err() != nil {
			return nil // interrupted by the user
		}
		if s.app != nil && !s.app.exited && time.Since(began) < appStartGrace {
			s.app = nil // still starting
		}
		if err := show(s); err != nil {
			return err
		}
		if s.allExited() {
			return cli.Failf(rpc.Unavailable, "all processes have exited; the last one %s", s.procs[len(s.procs)-1].describe())
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// viewFor returns the function that displays a snapshot. On a terminal it redraws the view in
// place; otherwise it prints one line per change.
func viewFor(a *cli.App, f *devFlags) func(*snapshot) error {
	if a.JSON() {
		return (&jsonView{app: a}).show
	}
	if !render.IsTerminal(a.Stdout) || f.verbose {
		return (&lineView{app: a, known: make(map[string]string)}).show
	}
	c := &render.Canvas{Out: a.Stdout, Color: render.UseColor(a.Stdout)}
	return func(s *snapshot) error {
		columns, rows, _ := render.TerminalSize(a.Stdout)
		return c.Draw(liveLines(s), columns, rows)
	}
}

// liveRow is one row of the live view: a member, or a process that has not joined.
type liveRow struct {
	Name  string  `json:"name"`
	Addr  string  `json:"addr"`
	State string  `json:"state"`
	Share float64 `json:"share"`
	PID   int     `json:"pid,omitempty"`
	HTTP  string  `json:"http,omitempty"`  // gateway address
	Proxy string  `json:"proxy,omitempty"` // proxy address
	Table string  `json:"table,omitempty"` // routing table fingerprint
	Note  string  `json:"note,omitempty"`  // exit status, or why the node is not ready
}

// States of a process that is not in the member list.
const (
	stateStarting = "starting"
	stateEnded    = "ended"
)

// rows returns dev's own processes in order, followed by members that were started separately.
func (s *snapshot) rows() []liveRow {
	rows := make([]liveRow, 0, len(s.procs))
	at := make(map[string]int)
	for i := range s.procs {
		p := &s.procs[i]
		row := liveRow{Name: p.name, Addr: p.addr, State: stateStarting, PID: p.cmd.Process.Pid, HTTP: p.http, Proxy: p.proxy}
		switch {
		case p.exit != "":
			row.State, row.Note, row.PID = stateEnded, p.describe(), 0
		case p.ping == nil:
			row.Note = "no answer yet"
		case !p.ping.Ready:
			row.Table, row.Note = p.ping.Fingerprint, p.describe()
		case p.ping.App != nil && !p.ping.App.Healthy:
			row.Table, row.Note = p.ping.Fingerprint, render.AppDown
		default:
			row.Table = p.ping.Fingerprint
		}
		at[p.name] = len(rows)
		rows = append(rows, row)
	}
	for _, m := range s.members {
		i, ours := at[m.Name]
		if !ours {
			i = len(rows)
			rows = append(rows, liveRow{Name: m.Name})
		}
		rows[i].Addr, rows[i].State, rows[i].Share = m.Addr, m.State, m.Share
	}
	return rows
}

// summary reports in one line how many processes are running and whether their tables agree.
func (s *snapshot) summary() string {
	running := 0
	for _, p := range s.procs {
		if p.exit == "" {
			running++
		}
	}
	fingerprint, have, ready := s.common()
	text := fmt.Sprintf("%d of %d processes run", running, len(s.procs))
	switch {
	case ready == 0:
		return text + ", none is ready yet"
	case ready < running:
		text += fmt.Sprintf(", %d are ready", ready)
	}
	if have == ready {
		return text + ", all agree on table " + fingerprint
	}
	return text + fmt.Sprintf(", %d of %d agree on table %s", have, ready, fingerprint)
}

// liveLines renders the live view.
func liveLines(s *snapshot) []render.Line {
	t := render.NewTable("NAME", "STATE", "ADDRESS", ">SHARE", "", "TABLE", ">PID", "NOTE")
	rows := s.rows()
	for _, r := range rows {
		pid := ""
		if r.PID != 0 {
			pid = fmt.Sprint(r.PID)
		}
		t.Add(r.Name, r.State, r.Addr, render.Percent(r.Share), render.Bar(r.Share, render.BarWidth), r.Table[:min(8, len(r.Table))], pid, r.Note)
	}
	lines := []render.Line{{Text: s.summary(), Color: render.Bold}, {}}
	for i, text := range t.Lines() {
		color := render.Dim
		if i > 0 {
			color = render.StateColor(rows[i-1].State)
		}
		lines = append(lines, render.Line{Text: text, Color: color})
	}
	if s.app != nil {
		lines = append(lines, render.Line{}, render.Line{Text: s.app.summary(), Color: render.Red})
		for _, text := range s.app.quotedOutput() {
			lines = append(lines, render.Line{Text: text})
		}
	}
	first := s.procs[0]
	if first.proxy != "" {
		lines = append(lines, render.Line{}, render.Line{Text: fmt.Sprintf("Send app requests to http://%s, or to the following ports.", first.proxy), Color: render.Dim})
	}
	return append(lines, render.Line{}, render.Line{Text: fmt.Sprintf("Ctrl-C stops all nodes. Open http://%s in a browser, or try: meshnode owner alice --addr %s", first.http, first.addr), Color: render.Dim})
}
