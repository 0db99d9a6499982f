package handoff

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// Set holds the drivers of a node, by wire.ServiceID. The zero value is empty. Reads take no lock.
type Set struct {
	drivers atomic.Pointer[map[uint64]*Driver]
	cancels sync.Map // the *context.CancelFunc of each RunTask → its service
}

func (s *Set) all() map[uint64]*Driver {
	if all := s.drivers.Load(); all != nil {
		return *all
	}
	return nil
}

// Add adds a driver. Calls of Add must not overlap.
func (s *Set) Add(d *Driver) {
	all := map[uint64]*Driver{wire.ServiceID(d.cfg.Service): d}
	maps.Copy(all, s.all())
	s.drivers.Store(&all)
	for cancel, service := range s.cancels.Range {
		if service == wire.ServiceID(d.cfg.Service) {
			(*cancel.(*context.CancelFunc))()
		}
	}
}

// Of returns the driver of a service, or nil if its state does not move.
func (s *Set) Of(service uint64) *Driver { return s.all()[service] }

// Sizes returns State.Size of some partitions of a service, as far as it is known.
func (s *Set) Sizes(service uint64, partitions []uint32) map[uint32]int {
	if d := s.Of(service); d != nil {
		return d.sizes(partitions)
	}
	return map[uint32]int{}
}

func (d *Driver) sizes(partitions []uint32) map[uint32]int {
	sizes := map[uint32]int{}
	if d.cfg.State.Size != nil {
		d.cfg.Guard("Handoff.Size", func() error {
			for _, p := range partitions {
				sizes[p] = d.cfg.State.Size(p)
			}
			return nil
		}, func(error) {}) // Guard logs a panic
	}
	return sizes
}

func (s *Set) Resumed() {
	for _, d := range s.all() {
		d.Resumed()
	}
}

// Drain runs Driver.Drain of all drivers concurrently, and combines their errors.
func (s *Set) Drain(ctx context.Context, stopBegan time.Time) error {
	all := s.all()
	results := make(chan error, len(all))
	for _, d := range all {
		go func() { results <- d.Drain(ctx, stopBegan) }()
	}
	var left []string
	for range all {
		if err := <-results; err != nil {
			left = append(left, err.Error())
		}
	}
	if left == nil {
		return nil
	}
	slices.Sort(left)
	return errors.New(strings.Join(left, "; "))
}

// HoldsState reports whether this node holds a partition of any service.
func (s *Set) HoldsState() bool {
	for _, d := range s.all() {
		if len(d.held()) > 0 {
			return true
		}
	}
	return false
}

// Holding returns the services of which this node holds a partition that is not known to be empty, sorted.
func (s *Set) Holding() (services []string) {
	for id, d := range s.all() {
		held := d.held()
		sizes := s.Sizes(id, held)
		mayHaveState := func(p uint32) bool {
			size, isKnown := sizes[p]
			return !isKnown || size != 0
		}
		if slices.ContainsFunc(held, mayHaveState) {
			services = append(services, d.cfg.Service)
		}
	}
	slices.Sort(services)
	return services
}

// Stranded returns those services of Holding whose state no other member could take now.
func (s *Set) Stranded() []string {
	return slices.DeleteFunc(s.Holding(), func(service string) bool { return s.Of(wire.ServiceID(service)).cfg.Cluster().HasOtherServer })
}

// held returns the partitions of which this node has a copy.
func (d *Driver) held() (partitions []uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, p := range d.machine.partitions {
		if p.phase != absent {
			partitions = append(partitions, uint32(i))
		}
	}
	return partitions
}

// Waits returns Driver.Waits of each service whose id selected accepts, sorted by service.
func (s *Set) Waits(selected func(service uint64) bool) (all []adminrpc.HandoffWait) {
	for id, d := range s.all() {
		if !selected(id) {
			continue
		}
		for _, w := range d.Waits() {
			one := adminrpc.HandoffWait{Service: d.cfg.Service, Partitions: w.Partitions, Reason: w.Reason, Node: w.Node, Text: w.String()}
			if w.Err != nil {
				one.Error = w.Err.Error()
			}
			all = append(all, one)
		}
	}
	slices.SortStableFunc(all, func(a, b adminrpc.HandoffWait) int { return strings.Compare(a.Service, b.Service) })
	return all
}
