//go:build process && linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
)

const (
	concurrentJoins = 8 // nodes that join at the same time
	joinTimeout     = 2 * time.Minute
)

// runObservers starts count nodes, prints "joined", and blocks until the process is killed.
func runObservers(cfg node.Config, count int) error {
	first, err := netip.ParseAddrPort(cfg.Bind)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), joinTimeout)
	defer cancel()
	name := cfg.Name
	failed := make([]error, count)
	slots := make(chan struct{}, concurrentJoins)
	var starts sync.WaitGroup
	for i := range count {
		one := cfg
		one.Name = fmt.Sprintf("%s-%d", name, i+1)
		one.Bind = netip.AddrPortFrom(first.Addr(), first.Port()+uint16(i)).String()
		slots <- struct{}{}
		starts.Go(func() {
			defer func() { <-slots }()
			n, err := node.New(one)
			if err == nil {
				err = n.Start(ctx)
			}
			failed[i] = err
		})
	}
	starts.Wait()
	if err := errors.Join(failed...); err != nil {
		return err
	}
	fmt.Println("joined")
	select {}
}
