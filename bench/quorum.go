//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func quorumCommand() *cobra.Command {
	return benchkit.Comparison{
		Name:        "quorum",
		Summary:     "Calls to two of three replicas, before and while one is frozen",
		Rounds:      3,
		Window:      time.Second,
		QuickWindow: 200 * time.Millisecond,
		Run: func(ctx context.Context, o benchkit.Options, stdout, _ io.Writer) error {
			stop, err := startProfile(o.Profile, "quorum")
			if err != nil {
				return err
			}
			defer stop()
			for range o.Rounds {
				if err := measureQuorum(ctx, o.Window, stdout); err != nil {
					return err
				}
			}
			return nil
		},
	}.Command()
}

// measureQuorum prints four windows of each phase. With the defaults, they end before the frozen replica is declared dead.
func measureQuorum(ctx context.Context, window time.Duration, stdout io.Writer) error {
	const callers = 16
	var seeds []string
	var last *childServer
	for _, name := range []string{"a", "b", "c"} {
		server, err := meshTypedService.spawn(ctx, setup{Name: name, Seeds: seeds})
		if err != nil {
			return err
		}
		defer server.stop()
		seeds = append(seeds, server.addr)
		last = server
	}
	n, err := startNode(ctx, setup{}, "client", seeds...)
	if err != nil {
		return err
	}
	defer n.Close()
	defer func() { _ = last.process.Signal(syscall.SIGCONT) }()
	for _, phase := range []string{"healthy", "frozen"} {
		for range 4 {
			s, err := measure(ctx, quorumPeer{n}, cell{size: 64, callers: callers}, timing{window: window})
			if err != nil {
				return err
			}
			var memory runtime.MemStats
			runtime.ReadMemStats(&memory)
			fmt.Fprintf(stdout, "%-7s  %7s calls/s  p99 %5.2f ms  %3d MiB\n",
				phase, benchkit.Grouped(s.callsPerSecond), s.p99.Seconds()*1000, (memory.HeapInuse+memory.StackInuse)>>20)
		}
		if err := last.process.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
	}
	return nil
}

type quorumPeer struct{ *node.Node }

// Caller implements Peer.
func (q quorumPeer) Caller(body []byte) func() ([]byte, error) {
	req := &Message{Body: body}
	key := fmt.Sprint("key-", body[0])
	return func() (reply []byte, err error) {
		results, err := meshTyped.Gather(context.Background(), q.Node, req, rpc.Owners(key, 3), rpc.Quorum(2))
		for _, r := range results {
			if r.Err == nil {
				reply = r.Reply.Body
			}
		}
		return reply, err
	}
}
