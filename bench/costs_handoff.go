//go:build unix

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Both sides move the same states within this process, and the receiver reads each into memory of its own.
const (
	movedPartitions = 256
	partitionBytes  = 200_000_000 / movedPartitions
)

var touchState = rpc.NewMethod[struct{}, struct{}]("state.Touch")

func handoff(ctx context.Context, _ *lab) (float64, error) {
	state := bytes.Repeat([]byte{1}, partitionBytes)
	var received atomic.Int64
	start := func(name string, seeds ...string) (*node.Node, error) {
		cfg := node.Config{Name: name, Cluster: "bench", Seeds: seeds}
		cfg.Table.Partitions = movedPartitions
		n, err := node.New(cfg)
		if err != nil {
			return nil, err
		}
		touchState.Handle(n, func(_ context.Context, req *struct{}) (*struct{}, error) { return req, nil })
		err = n.OnHandoff("state", node.Handoff{
			Export: func(_ uint32, w io.Writer) error {
				_, err := w.Write(state)
				return err
			},
			Import: func(a *node.Arrival) error {
				if a.State == nil {
					return nil
				}
				count, err := io.ReadFull(a.State, make([]byte, partitionBytes))
				received.Add(int64(count))
				return err
			},
		})
		if err != nil {
			return nil, err
		}
		return n, n.Start(ctx)
	}
	a, err := start("a")
	if err != nil {
		return 0, err
	}
	defer a.Close()
	if _, err := touchState.Call(ctx, a, nil, rpc.Key("any")); err != nil { // It waits until a has opened its partitions.
		return 0, err
	}
	before, _ := cpuSeconds(nil)
	b, err := start("b", a.Addr().String()) // It takes half of the partitions, and the rest when a leaves.
	if err != nil {
		return 0, err
	}
	defer b.Close()
	err = a.Stop(ctx)
	after, _ := cpuSeconds(nil)
	return after - before, cmp.Or(err, checkEcho(movedPartitions*partitionBytes, int(received.Load())))
}

func rawTransfer(ctx context.Context, _ *lab) (float64, error) {
	state := bytes.Repeat([]byte{1}, partitionBytes)
	listener, err := listen(ctx)
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	before, _ := cpuSeconds(nil)
	out, err := new(net.Dialer).DialContext(ctx, "tcp", listener.Addr().String())
	if err != nil {
		return 0, err
	}
	sent := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < movedPartitions && err == nil; i++ {
			_, err = out.Write(state)
		}
		sent <- errors.Join(err, out.Close())
	}()
	in, err := listener.Accept()
	if err != nil {
		return 0, err
	}
	defer in.Close()
	for range movedPartitions {
		if _, err := io.ReadFull(in, make([]byte, partitionBytes)); err != nil {
			return 0, err
		}
	}
	after, _ := cpuSeconds(nil)
	return after - before, <-sent
}
