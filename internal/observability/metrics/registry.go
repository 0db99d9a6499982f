package metrics

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// collectTimeout is how long a scrape waits for the added collectors.
const collectTimeout = 5 * time.Second

// Registry holds the collectors of a node or client. It is safe for concurrent use.
type Registry struct {
	own   Collect
	guard func(ctx context.Context, what string, f func() error) error
	log   zerolog.Logger

	mu    sync.Mutex
	added []collector // only appended to, so a copy of the slice can be read without mu
}

// collector is an added collector. Exactly one of collect and external is set.
type collector struct {
	collect  Collect
	external func() External
	running  chan struct{} // a semaphore, so that scrapes do not pile up in a blocked collector
}

// External holds metrics in the representation of another library, which is opaque to this package.
// All External values of a Registry must have the same concrete type.
type External interface {
	// Merge returns the metrics of both the receiver and other.
	Merge(other External) External
	// Text returns each family in the Prometheus text format, by name. If some metrics are invalid,
	// it returns the others and an error.
	Text() (map[string]string, error)
}

// Scrape is the output of a registry's collectors.
type Scrape struct {
	Families []Family // a name can occur more than once
	External External // nil if there are no external metrics
}

// NewRegistry returns a registry with the collector own, which runs on the scraping goroutine.
//
// Collectors that are added later run through guard. It must run f on another goroutine, and return
// an error if f panics or calls runtime.Goexit, or if ctx expires first. what describes f for error
// messages. guard can be nil if no collector is ever added.
func NewRegistry(own Collect, guard func(ctx context.Context, what string, f func() error) error, log zerolog.Logger) *Registry {
	return &Registry{own: own, guard: guard, log: log}
}

// Add adds a collector. A scrape omits its metrics if it panics, times out or is still blocked.
func (r *Registry) Add(c Collect) { r.add(collector{collect: c}) }

// AddExternal is like Add, for a collector of another metrics library.
func (r *Registry) AddExternal(c func() External) { r.add(collector{external: c}) }

func (r *Registry) add(c collector) {
	c.running = make(chan struct{}, 1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.added = append(r.added, c)
}

func (r *Registry) collectors() []collector {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.added
}

// EachCounter calls visit for each counter sample of the collectors passed to Add. They run on the
// calling goroutine, without a guard or timeout.
func (r *Registry) EachCounter(visit func(family string, count uint64, labels []string)) {
	s := &Sink{visit: visit}
	for _, c := range r.collectors() {
		if c.collect != nil {
			c.collect(s)
		}
	}
}

// Scrape runs all collectors. The added ones run concurrently, so that a blocked collector does not
// use up the timeout of the others.
func (r *Registry) Scrape() Scrape {
	var own Sink
	r.own(&own)

	ctx, cancel := context.WithTimeout(context.Background(), collectTimeout)
	defer cancel()
	added := r.collectors()
	results := make([]Scrape, len(added))
	var wg sync.WaitGroup
	for i, c := range added {
		wg.Go(func() { results[i] = r.run(ctx, c) })
	}
	wg.Wait()

	all := Scrape{Families: own.families}
	for _, result := range results {
		all.Families = append(all.Families, result.Families...)
		if all.External == nil {
			all.External = result.External
		} else if result.External != nil {
			all.External = all.External.Merge(result.External)
		}
	}
	return all
}

// run returns the complete output of an added collector, or nothing if it panics or times out.
func (r *Registry) run(ctx context.Context, c collector) Scrape {
	select {
	case c.running <- struct{}{}:
	case <-ctx.Done():
		return Scrape{}
	}
	var sink Sink
	var external External
	err := r.guard(ctx, "a metrics collector", func() error {
		defer func() { <-c.running }()
		if c.collect != nil {
			c.collect(&sink)
		} else {
			external = c.external()
		}
		return nil
	})
	if err != nil { // the collector may still be running, so its output must not be read
		r.log.Warn().Err(err).Msg("metrics collector failed")
		return Scrape{}
	}
	return Scrape{sink.families, external}
}
