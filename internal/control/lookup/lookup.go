// Package lookup resolves the seeds of nodes and clients.
//
// A lookup may take much longer than its caller wants to wait: a resolver asks its second name server only after 5 s, and does
// so again for each search domain. So lookups run concurrently in the background, and outlive their caller's timeout.
// A caller uses the answers that have arrived, and gets the others next time.
package lookup

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
)

const (
	// Timeout limits a lookup that hangs. The system's resolver normally times out earlier.
	Timeout = time.Minute
	// Patience is how long a caller waits for a name that it needs. That is enough for the second name server to answer.
	Patience = 6 * time.Second
)

// maxRecords limits the SRV records of a seed that are resolved. The resolver shuffles those of equal priority.
const maxRecords = 64

// Host returns the addresses of a seed that is not the name of SRV records, or an error if it has none.
func Host(ctx context.Context, network transport.Network, seed member.Seed) (addrs []netip.AddrPort, err error) {
	ips, err := network.Resolve(ctx, seed.Host)
	for _, ip := range ips {
		if ip.IsValid() {
			addrs = append(addrs, netip.AddrPortFrom(ip.Unmap(), seed.Port))
		}
	}
	if err == nil && len(addrs) == 0 {
		err = fmt.Errorf("%w %s: the name has no addresses", member.ErrSeed, seed)
	}
	return addrs, err
}

// resolve passes the addresses of a seed to found as they arrive, possibly from several goroutines. It fails if the seed, or
// any host in its SRV records, has none.
func resolve(ctx context.Context, network transport.Network, seed member.Seed, found func([]netip.AddrPort)) error {
	if !seed.IsSRV {
		addrs, err := Host(ctx, network, seed)
		found(addrs)
		return err
	}
	records, err := network.ResolveSRV(ctx, seed.Host)
	if err == nil && len(records) == 0 {
		return fmt.Errorf("%w %s: the name has no records", member.ErrSeed, seed)
	}
	records = records[:min(len(records), maxRecords)]
	errs := make([]error, len(records))
	var hosts sync.WaitGroup
	for i, record := range records {
		hosts.Go(func() { errs[i] = resolve(ctx, network, member.Seed{Host: record.Target, Port: record.Port}, found) })
	}
	hosts.Wait()
	return cmp.Or(err, cmp.Or(errs...))
}

// union returns a new slice with a, and then the addresses that only b has.
func union(a, b []netip.AddrPort) []netip.AddrPort {
	all := slices.Clone(a)
	for _, addr := range b {
		if !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return all
}
