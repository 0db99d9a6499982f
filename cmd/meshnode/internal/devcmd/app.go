package main

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/report"
)

const (
	appStartGrace = 5 * time.Second // before dev reports an app that runs but is not healthy yet
	appTailLines  = 15
	appTailBytes  = 64 << 10 // read from the end of a log
)

// appFailure describes the unhealthy apps of a dev cluster by one example, because all nodes run
// the same command.
//
// Invariant: Nodes is not empty, and the other fields describe its first element.
type appFailure struct {
	Nodes  []string `json:"nodes"`
	Reason string   `json:"reason"`
	Output []string `json:"output"` // the app's last lines

	exited bool
}

// appFailure returns nil if no app is unhealthy. It prefers an app that has exited as the example.
func (s *sight) appFailure() *appFailure {
	var f *appFailure
	for _, p := range s.procs {
		if p.ping == nil || p.ping.App == nil || p.ping.App.Healthy {
			continue
		}
		switch exited := p.ping.App.Restarts > 0; {
		case f == nil:
			f = &appFailure{}
			fallthrough
		case exited && !f.exited:
			f.Nodes = slices.Insert(f.Nodes, 0, p.name)
			f.Reason, f.Output, f.exited = p.ping.App.Reason, appOutput(p.logTail()), exited
		default:
			f.Nodes = append(f.Nodes, p.name)
		}
	}
	return f
}

func (f *appFailure) summary() string {
	return fmt.Sprintf("the app is unhealthy on %s. %s: %s", plural(len(f.Nodes), "node", "nodes"), f.Nodes[0], f.Reason)
}

func (f *appFailure) lines() []string { return append([]string{f.summary()}, f.quoted()...) }

func (f *appFailure) quoted() (lines []string) {
	for _, line := range f.Output {
		lines = append(lines, "  │ "+line)
	}
	return lines
}

// failOnce prints the app's output and returns the error of dev --once.
func (a *app) failOnce(f *appFailure) error {
	if a.json() {
		return failf(rpc.Unavailable, "%s", strings.Join(f.lines(), "\n"))
	}
	for _, line := range f.quoted() {
		fmt.Fprintln(a.stderr, line)
	}
	return failf(rpc.Unavailable, "%s", f.summary())
}

// logTail returns the end of the process's log file, or "" if it has none.
func (p *process) logTail() string {
	if p.log == nil {
		return ""
	}
	file, err := os.Open(p.log.Name())
	if err != nil {
		return ""
	}
	defer file.Close()
	_, _ = file.Seek(-appTailBytes, io.SeekEnd) // fails for a shorter file, which is read whole
	text, _ := io.ReadAll(io.LimitReader(file, appTailBytes))
	return string(text)
}

// appOutput extracts the app's last lines from a node's console log: those of its last completed
// run, or of the current run if it has never exited.
func appOutput(log string) []string {
	nodeLine := regexp.MustCompile(`\d\d:\d\d:\d\d\.\d{3} (INF|WRN|ERR) (.*)`)
	var last, current []string
	exited := false
	for line := range strings.SplitSeq(log, "\n") {
		own := nodeLine.FindStringSubmatch(line)
		if own != nil { // it may follow app output that lacks a newline
			line = strings.TrimSuffix(line, own[0])
		}
		if text := report.OneLine(line); text != "" {
			indent := len(line) - len(strings.TrimLeft(line, " \t"))
			current = append(current, strings.Repeat(" ", indent)+strings.TrimSpace(text))
		}
		if own != nil && strings.HasPrefix(own[2], "the app exited") {
			last, current, exited = current, nil, true
		}
	}
	if !exited {
		last = current
	}
	return last[max(len(last)-appTailLines, 0):]
}
