package node

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// importer runs Import for a number of partitions, and opens each when its Import has returned.
// Quick Imports run one after the other. Slow ones overlap as much as they have to.
//
// Invariant: all Imports together hold up those behind them for at most a quarter of Within. Each
// has Within for itself, however late it begins.
type importer struct {
	mover  *mover
	hand   hand
	share  time.Duration  // of that quarter, for each partition
	credit time.Duration  // what the partitions so far have left of their shares
	slow   sync.WaitGroup // Imports that go on beside later ones
}

func (m *mover) newImporter(partitions int) *importer {
	return &importer{
		mover: m, hand: hand{base: m.keyspace.base, what: "Import of " + m.keyspace.service},
		share: m.Within / 4 / time.Duration(max(partitions, 1)),
	}
}

// run imports a partition. It may return before Import does.
func (i *importer) run(a *Arrival) {
	i.follow(a, i.hand.start(func() error { return i.mover.take(a) }))
}

// follow opens a partition when its Import, which runs already, has sent its error.
func (i *importer) follow(a *Arrival, imported <-chan error) {
	m, began := i.mover, time.Now()
	i.credit += i.share
	timer := time.NewTimer(min(i.credit, m.Within/16))
	defer timer.Stop()
	select {
	case err := <-imported:
		m.settle(a, err)
	case <-timer.C:
		i.hand.giveUp()
		i.slow.Go(func() {
			ctx, cancel := context.WithDeadline(m.keyspace.ctx, began.Add(m.Within))
			defer cancel()
			m.settle(a, awaitImport(ctx, imported))
		})
	}
	i.credit -= time.Since(began)
}

// wait returns when all partitions are open.
func (i *importer) wait() {
	i.hand.giveUp()
	i.slow.Wait()
}

// awaitImport returns the error of an Import, or says that it did not return before ctx ended.
func awaitImport(ctx context.Context, imported <-chan error) error {
	select {
	case err := <-imported:
		return err
	case <-ctx.Done():
		return fmt.Errorf("it has not returned: %w", ctx.Err())
	}
}

// settle opens a partition after Import has returned err for it.
func (m *mover) settle(a *Arrival, err error) {
	if k := m.keyspace; err != nil || a.Err != nil {
		k.stats.add(HandoverFailures)
		line := m.repeats.Error().Str("service", k.service).Uint32("partition", a.Partition).Str("from", a.From)
		if err != nil {
			line.Err(err).Msg("the state of a partition could not be imported; it is served all the same")
		} else {
			line.Err(a.Err).Msg("a partition begins without its state")
		}
	}
	m.open(a.Partition)
}
