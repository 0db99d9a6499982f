package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"

	"github.com/meshnode/meshnode/sim/scenario"
)

// workers is a pool of processes that run scenarios.
//
// Invariant: each process is either in idle or in use by exactly one run.
type workers struct {
	idle chan *worker
	all  []*worker
}

type worker struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	enc *json.Encoder
	dec *json.Decoder
}

func (a *app) startWorkers(n int) (*workers, error) {
	self, err := a.executable()
	if err != nil {
		return nil, err
	}
	p := &workers{idle: make(chan *worker, n)}
	for range n {
		w := &worker{cmd: exec.Command(self, "sim", "worker")}
		w.cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
		w.cmd.Stderr = a.stderr
		if w.in, err = w.cmd.StdinPipe(); err != nil {
			return nil, err
		}
		out, err := w.cmd.StdoutPipe()
		if err != nil {
			return nil, err
		}
		if err := w.cmd.Start(); err != nil {
			p.close()
			return nil, err
		}
		w.enc, w.dec = json.NewEncoder(w.in), json.NewDecoder(out)
		p.all = append(p.all, w)
		p.idle <- w
	}
	return p, nil
}

// run runs a scenario in an idle process. It waits for one if necessary.
func (p *workers) run(ctx context.Context, s *scenario.Scenario) (*scenario.Result, error) {
	var w *worker
	select {
	case w = <-p.idle:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { p.idle <- w }()
	var b bytes.Buffer
	if err := s.Write(&b); err != nil {
		return nil, err
	}
	if err := w.enc.Encode(b.String()); err != nil {
		return nil, fmt.Errorf("a worker is gone: %w", err)
	}
	var answer workAnswer
	if err := w.dec.Decode(&answer); err != nil {
		return nil, fmt.Errorf("a worker is gone: %w", err)
	}
	if answer.Error != "" {
		return nil, errors.New(answer.Error)
	}
	return answer.Result, nil
}

// close ends the processes.
func (p *workers) close() {
	for _, w := range p.all {
		_ = w.in.Close()
		_ = w.cmd.Process.Kill() // it has no work to finish
		_ = w.cmd.Wait()
	}
}
