// Package libraries uses popular libraries that start goroutines or timers, and stops each as far as it allows.
package libraries

import (
	"context"
	"encoding/json"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/allegro/bigcache/v3"
	"github.com/dgraph-io/ristretto/v2"
	"github.com/hashicorp/golang-lru/v2/expirable"
	"github.com/jellydator/ttlcache/v3"
	"github.com/maypok86/otter/v2"
	"github.com/panjf2000/ants/v2"
	gocache "github.com/patrickmn/go-cache"
	metrics "github.com/rcrowley/go-metrics"
	"github.com/robfig/cron/v3"
	"go.uber.org/zap/zapcore"
	"k8s.io/client-go/util/workqueue"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// A library creates its object for one process. It returns a function that uses the object, and one that stops it, or nil.
type library func() (use func(key string), stop func())

var libraries = map[string]library{
	"golang-lru": func() (func(string), func()) {
		c := expirable.NewLRU[string, int](10, nil, time.Minute)
		return func(key string) { c.Add(key, 1) }, nil
	},
	"go-cache": func() (func(string), func()) {
		c := gocache.New(time.Second, time.Second)
		return func(key string) { c.SetDefault(key, 1) }, nil
	},
	"ttlcache": func() (func(string), func()) {
		c := ttlcache.New[string, int]()
		go c.Start()
		return func(key string) { c.Set(key, 1, time.Second) }, c.Stop
	},
	"ristretto": func() (func(string), func()) {
		c := must(ristretto.NewCache(&ristretto.Config[string, int]{NumCounters: 100, MaxCost: 1000, BufferItems: 64}))
		return func(key string) { c.SetWithTTL(key, 1, 1, time.Second) }, c.Close
	},
	"otter": func() (func(string), func()) {
		c := otter.Must(&otter.Options[string, int]{MaximumSize: 10, ExpiryCalculator: otter.ExpiryWriting[string, int](time.Second)})
		return func(key string) { c.Set(key, 1) }, nil
	},
	"bigcache": func() (func(string), func()) {
		c := must(bigcache.New(context.Background(), bigcache.Config{Shards: 1, LifeWindow: time.Second, CleanWindow: time.Second}))
		return func(key string) { _ = c.Set(key, nil) }, func() { _ = c.Close() }
	},
	"cron": func() (func(string), func()) {
		c := cron.New()
		must(c.AddFunc("@every 1s", func() {}))
		c.Start()
		return func(string) { c.Entries() }, func() { c.Stop() }
	},
	"ants": func() (func(string), func()) {
		pool := must(ants.NewPool(2))
		return func(string) { _ = pool.Submit(func() { time.Sleep(time.Millisecond) }) }, pool.Release
	},
	"go-metrics": func() (func(string), func()) {
		meter := metrics.NewMeter()
		return func(string) { meter.Mark(1) }, meter.Stop
	},
	"workqueue": func() (func(string), func()) {
		queue := workqueue.NewTypedDelayingQueue[string]()
		return func(key string) { queue.AddAfter(key, time.Second) }, queue.ShutDown
	},
	"zap": func() (func(string), func()) {
		w := &zapcore.BufferedWriteSyncer{WS: zapcore.AddSync(io.Discard), FlushInterval: time.Second}
		must(w.Write([]byte("started")))
		return func(key string) { must(io.WriteString(w, key)) }, func() { _ = w.Stop() }
	},
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// kept holds the objects, so that their finalizers never run.
var kept []any

func TestLibrary(t *testing.T) {
	if os.Getenv("START_OUTSIDE") != "" {
		libraries[os.Getenv("LIBRARY")]()
	}
	put := rpc.NewMethod[struct{}, struct{}]("cache.Put")
	cfg := sim.Config{Setup: func(_ int, n *node.Node) {
		use, stop := libraries[os.Getenv("LIBRARY")]()
		if os.Getenv("KEEP") != "" {
			kept = append(kept, use)
		}
		put.Handle(n, func(ctx context.Context, _ *struct{}) (*struct{}, error) {
			info, _ := rpc.InfoFrom(ctx)
			use(info.Key())
			return nil, nil
		})
		if stop != nil {
			go func() {
				<-n.Done()
				stop()
			}()
		}
	}}
	_ = json.Unmarshal([]byte(os.Getenv("ALLOW_LEAKS")), &cfg.AllowLeaks) // It may be empty.
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{Duration: 10 * time.Second, Faults: []sim.Fault{sim.FaultRestart}}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			_, _ = put.Call(ctx, n, nil, rpc.Key(string(rune('a'+r.IntN(26)))))
		})
		time.Sleep(5 * time.Minute) // Nothing refers to the first processes any more.
		for range 3 {
			runtime.GC()
			time.Sleep(time.Second)
		}
	})
}
