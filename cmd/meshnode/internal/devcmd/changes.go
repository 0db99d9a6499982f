package devcmd

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
)

// lineView prints one line of text for each change in the cluster.
type lineView struct {
	app     *cli.App
	known   map[string]string // the last printed state of each member, by name
	summary string
	shown   *appFailure // last failure printed; nil once all apps are healthy
}

func (v *lineView) show(s *snapshot) error {
	now := time.Now().Format("15:04:05.000")
	var lines []string
	for _, r := range s.rows() {
		state := r.State + r.Addr + r.Note
		if v.known[r.Name] == state {
			continue
		}
		v.known[r.Name] = state
		line := fmt.Sprintf("%s  %-8s %-8s %s", now, r.Name, r.State, r.Addr)
		if r.PID != 0 {
			line += fmt.Sprintf("  pid %d", r.PID)
		}
		if r.HTTP != "" {
			line += "  http://" + r.HTTP
		}
		if r.Proxy != "" {
			line += "  proxy http://" + r.Proxy
		}
		if r.Note != "" {
			line += "  " + r.Note
		}
		lines = append(lines, line)
	}
	if summary := s.summary(); summary != v.summary {
		v.summary = summary
		lines = append(lines, now+"  "+summary)
	}
	if s.app == nil {
		v.shown = nil
	} else if v.shown == nil || s.app.exited && !v.shown.exited {
		v.shown = s.app
		lines = append(append(lines, now+"  "+s.app.summary()), s.app.quotedOutput()...)
	}
	return v.app.PrintLines(lines...)
}

// jsonView prints one JSON object for each change in the cluster.
type jsonView struct {
	app    *cli.App
	last   []liveRow
	reason string // of the last appFailure printed
}

// liveJSON is the state of the cluster in JSON output.
type liveJSON struct {
	At          time.Time   `json:"at"`
	Fingerprint string      `json:"fingerprint"` // most common routing table fingerprint
	Agree       int         `json:"agree"`       // number of processes with that fingerprint
	Ready       int         `json:"ready"`
	Members     []liveRow   `json:"members"`
	App         *appFailure `json:"app_failure,omitempty"`
}

func (v *jsonView) show(s *snapshot) error {
	rows, reason := s.rows(), ""
	if s.app != nil {
		reason = s.app.Reason
	}
	if slices.Equal(rows, v.last) && reason == v.reason {
		return nil
	}
	v.last, v.reason = rows, reason
	fingerprint, have, ready := s.common()
	return v.app.PrintJSONLine(liveJSON{
		At: time.Now().UTC(), Fingerprint: fingerprint, Agree: have, Ready: ready, Members: rows, App: s.app,
	})
}
