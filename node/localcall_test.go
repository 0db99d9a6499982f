package node

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// The waiters of local calls are reused. A waiter whose answer comes after its caller has gone, or
// never comes, is not.
func TestLateLocalReplyDoesNotReachReusedWaiter(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		release, begun, late := make(chan struct{}), make(chan struct{}, 100), make(chan struct{}, 100)
		l.do["late"] = func(context.Context, *Node, *job) (*report, error) {
			defer func() { late <- struct{}{} }()
			begun <- struct{}{}
			<-release
			return &report{Node: "late"}, nil
		}
		l.do["exit"] = func(context.Context, *Node, *job) (*report, error) { runtime.Goexit(); return nil, nil }
		l.do["name"] = func(_ context.Context, _ *Node, req *job) (*report, error) { return &report{Node: req.Key}, nil }
		a := l.start("a")
		ended, cancel := context.WithCancel(t.Context())
		calls := []func() error{
			func() (err error) {
				testkit.EventuallyNoError(t, waitTimeout, "a handler begins before its deadline", func() error {
					_, err = work.Call(t.Context(), a, &job{Do: "late"}, rpc.Peer("a"), rpc.Timeout(10*time.Millisecond))
					select {
					case <-begun:
						return nil
					case <-time.After(time.Second):
						return err
					}
				})
				return err
			},
			func() error {
				go func() { <-begun; cancel() }()
				_, err := work.Call(ended, a, &job{Do: "late"}, rpc.Peer("a"))
				return err
			},
			func() error { return work.Notify(t.Context(), a, &job{Do: "late"}, rpc.Peer("a")) },
			func() error { _, err := work.Call(t.Context(), a, &job{Do: "exit"}, rpc.Peer("a")); return err },
		}
		codes := []rpc.Code{rpc.DeadlineExceeded, rpc.Canceled, rpc.OK, rpc.Internal}
		for i, call := range calls {
			if err := call(); rpc.CodeOf(err) != codes[i] {
				t.Errorf("call %d: %v, want %v", i, err, codes[i])
			}
		}
		close(release)
		for range 3 {
			<-late
		}
		var all sync.WaitGroup
		for caller := range 8 {
			all.Go(func() {
				for i := range 200 {
					want := fmt.Sprint(caller, " ", i)
					got, err := work.Call(t.Context(), a, &job{Do: "name", Key: want}, rpc.Peer("a"))
					if err != nil || got.Node != want {
						t.Errorf("%v, %v, want %s", got, err, want)
					}
				}
			})
		}
		all.Wait()
	})
}
