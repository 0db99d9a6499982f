package flowgen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"

	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

type sagaRun struct {
	world  *World
	booked []string
}

func interpretSaga(world *World, run *workflow.Run, text string) error {
	var program Node
	if err := json.Unmarshal([]byte(text), &program); err != nil {
		return err
	}
	s := &sagaRun{world: world}
	_, err := workflow.Branch(run, s.function(program)).Result()
	if err == nil {
		return nil
	}
	_, failure := workflow.All(run, s.booked, 0, func(run *workflow.Run, id string) (bool, error) {
		return workflow.Step(run, Release, func(a *workflow.Attempt) (bool, error) {
			return true, world.Serve(a, Booking{run.ID(), Release, id})
		}, workflow.Key(id), workflow.Shield(), workflow.Retries(2, backoff))
	})
	return cmp.Or(failure, err)
}

func (s *sagaRun) function(n Node) func(*workflow.Run) (bool, error) {
	return func(run *workflow.Run) (bool, error) { return s.exec(run, n) }
}

func (s *sagaRun) exec(run *workflow.Run, n Node) (_ bool, err error) {
	switch n.Type {
	case Step:
		err = s.book(run, n)
	case Sleep:
		err = run.Sleep(n.Name, millis(n.Millis))
	case Sequence:
		if _, err = s.exec(run, n.Body[0]); err == nil {
			return s.exec(run, n.Body[1])
		}
	case All, Gather:
		_, err = workflow.All(run, n.Body, 0, s.exec)
	case Race:
		_, err = workflow.Race(run, workflow.Branches[bool]{"a": s.function(n.Body[0]), "b": s.function(n.Body[1])})
	case Branch:
		workflow.Branch(run, s.function(n.Body[0]))
		return s.exec(run, n.Body[1])
	case Join:
		program, _ := json.Marshal(n.Body[0]) // It was decoded from JSON.
		return Sagas.Call(run, n.Name, run.ID()+"/"+n.Name, string(program), workflow.Join())
	}
	return true, err
}

func (s *sagaRun) book(run *workflow.Run, n Node) error {
	id, err := workflow.Step(run, n.Name, func(a *workflow.Attempt) (string, error) {
		if n.Failures > 0 {
			return "", rpc.Errorf(rpc.InvalidArgument, StepFailure)
		}
		ctx := a.Context
		if n.Stubborn {
			ctx = context.WithoutCancel(ctx)
		}
		if err := s.world.Serve(ctx, Booking{run.ID(), Book, a.ID}); err != nil || !pause.Sleep(ctx, millis(n.Millis)) {
			return "", errors.New(StepFailure)
		}
		return a.ID, s.world.Serve(ctx, Booking{run.ID(), Confirm, a.ID})
	})
	if step, ok := errors.AsType[*workflow.StepError](err); ok && step.Unknown {
		id = step.StepID
	}
	if id != "" {
		s.booked = append(s.booked, id)
	}
	return err
}
