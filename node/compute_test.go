package node_test

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Virtual time stands still while a handler computes, so this test uses the real clock. It asserts no speed.
func TestOnlyHandlersThatComputeAreShed(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	n, err := node.New(node.Config{Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	compute := rpc.NewMethod[int, int]("busy.Compute", rpc.MethodPolicy(rpc.CallPolicy{Retries: rpc.Off}))
	compute.Handle(n, func(_ context.Context, req *int) (*int, error) {
		for began := time.Now(); time.Since(began) < 2*time.Millisecond; {
		}
		return req, nil
	})
	wait := rpc.NewMethod[int, int]("busy.Wait")
	var waiting sync.WaitGroup
	wait.Handle(n, func(_ context.Context, req *int) (*int, error) {
		waiting.Done()
		waiting.Wait() // until all of them run at once
		return req, nil
	})
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	const waiters = 200
	waiting.Add(waiters)
	var shed atomic.Int64
	var calls sync.WaitGroup
	for i := range 2000 {
		calls.Go(func() {
			_, err := compute.Call(t.Context(), n, new(i), rpc.Key("k"), rpc.Timeout(time.Second))
			if errors.Is(err, rpc.ResourceExhausted) && rpc.NotExecuted(err) {
				shed.Add(1)
			}
		})
	}
	for i := range waiters {
		calls.Go(func() {
			if _, err := wait.Call(t.Context(), n, new(i), rpc.Key("k"), rpc.Timeout(time.Minute)); err != nil {
				t.Errorf("a handler that only waits: %v", err)
			}
		})
	}
	calls.Wait()
	if shed.Load() == 0 {
		t.Error("no call was rejected, although they needed four times their timeout")
	}
}

// If each of these calls took a round of the scheduler, they would need several times their timeout.
func TestHandlersThatMostlyWaitAreNotShedInABusyProcess(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	n, err := node.New(node.Config{Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	query := rpc.NewMethod[int, int]("busy.Query", rpc.MethodPolicy(rpc.CallPolicy{Retries: rpc.Off, Timeout: 12 * time.Second}))
	query.Handle(n, func(_ context.Context, req *int) (*int, error) {
		for began := time.Now(); time.Since(began) < 150*time.Microsecond; {
		}
		time.Sleep(5 * time.Millisecond)
		return req, nil
	})
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	var isOver atomic.Bool
	defer isOver.Store(true)
	go func() {
		for !isOver.Load() {
		}
	}()
	var failed atomic.Int64
	var calls sync.WaitGroup
	for i := range 4000 {
		calls.Go(func() {
			if _, err := query.Call(t.Context(), n, new(i), rpc.Key("k")); err != nil {
				failed.Add(1)
			}
		})
	}
	if calls.Wait(); failed.Load() > 0 {
		t.Errorf("%d calls have failed", failed.Load())
	}
}
