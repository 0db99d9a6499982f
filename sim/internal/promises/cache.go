package promises

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// maxStaleness is how long the epoch of a key may outlive another node's write.
	maxStaleness = time.Second
	hotKeys      = 30
	// coldKeys are rarely written, so that no later write hides a stale entry.
	coldKeys = 100
)

// version is a write of a cached key to the database.
type version struct {
	at            time.Time
	node, process int // of the writer
	// mayGoUnreported means that the writer was cut off, so that it could exit without a trace.
	mayGoUnreported bool
	bypassed        string // the owner, if the writer has taken the key over
}

type cacheEntry struct {
	version  int
	epoch    string
	missedAt time.Time // when a read last found another epoch
}

func (c *caller) useCache() {
	for c.next() {
		method := getCache
		if c.rnd.IntN(3) == 0 {
			method = putCache
		}
		c.call(method, write{Key: fmt.Sprint("key-", c.rnd.IntN(hotKeys))})
	}
}

func (c *caller) useColdKeys() {
	for c.next() {
		method := getCache
		if c.rnd.IntN(30) == 0 || c.conditions.isCutOff(c.index) { // Such writes are the likeliest to be missed.
			method = putCache
		}
		c.call(method, write{Key: fmt.Sprint("cold-", c.rnd.IntN(coldKeys))})
	}
}

func (p *process) serveCache() {
	cache := map[string]cacheEntry{} // guarded by Workload.mu
	lifetime := cmp.Or(p.options.Node().EpochLifetime, node.DefaultEpochLifetime)
	p.handle(putCache, func(ctx context.Context, req *write) (*int, error) {
		info, _ := rpc.InfoFrom(ctx)
		bypassed := p.checkTakeover(info)
		if bypassed != "" {
			go p.readLater(p.conditions.indexOf(bypassed), req.Key)
		}
		isCutOff := p.conditions.isCutOff(p.index) || p.conditions.harmSince(time.Now(), losesState) || p.conditions.lossySince(time.Now())[p.index]
		p.mu.Lock()
		defer p.mu.Unlock()
		p.database[req.Key] = append(p.database[req.Key], version{time.Now(), p.index, p.id, isCutOff, bypassed})
		cache[req.Key] = cacheEntry{version: len(p.database[req.Key]), epoch: info.Epoch}
		return new(cache[req.Key].version), nil
	})
	p.handle(getCache, func(ctx context.Context, req *write) (*int, error) {
		info, _ := rpc.InfoFrom(ctx)
		p.mu.Lock()
		defer p.mu.Unlock()
		versions := p.database[req.Key]
		cached, ok := cache[req.Key]
		if ok && cached.epoch != info.Epoch {
			p.checkMiss(req.Key, cached.missedAt, lifetime)
			cached.missedAt = time.Now()
		}
		if cached.epoch != info.Epoch {
			cached.version = len(versions)
			cached.epoch = info.Epoch
			cache[req.Key] = cached
		}
		p.checkStaleness(req.Key, versions[cached.version:], lifetime)
		return &cached.version, nil
	})
}

// readLater reads a key on node i as soon as its cache must have noticed a write. The callers rarely read that key in time.
func (w *Workload) readLater(i int, key string) {
	select {
	case <-time.After(maxStaleness + maxStall):
	case <-w.ended:
		return
	}
	if n := w.cfg.Cluster.Node(i); n != nil {
		_, _ = getCache.Call(context.Background(), n, &write{Key: key}, rpc.Key(key)) // The handler checks it.
	}
}

// checkStaleness checks a read that has missed some versions.
func (p *process) checkStaleness(key string, missed []version, lifetime time.Duration) {
	var stale time.Duration
	limit := lifetime + maxStaleness
	if len(missed) > 0 {
		stale = time.Since(missed[0].at)
		from := time.Now().Add(-maxStaleness)
		writerRuns := p.latest[missed[0].node] == missed[0].process && p.conditions.isRunning(missed[0].node)
		isReported := !missed[0].mayGoUnreported || writerRuns
		isToldByUDP := writerRuns && missed[0].bypassed == p.node.Name() && p.conditions.exchangesPackets(missed[0].node, p.index, missed[0].at, from)
		if isToldByUDP || isReported && p.conditions.calmFor(p.index, cacheService, from) {
			limit = maxStaleness
		}
	}
	p.cfg.Check(invEpoch, stale <= limit, "%s has the same epoch for %s, which another node wrote %v ago", p.node.Name(), key, stale)
}

// checkMiss checks the second miss of a key. The first may have been a late one, so only a long lifetime proves anything.
func (p *process) checkMiss(key string, previous time.Time, lifetime time.Duration) {
	if previous.IsZero() || lifetime < node.DefaultEpochLifetime || p.cfg.Scenario.Rebalance || time.Since(p.conditions.start) > lifetime {
		return
	}
	p.cfg.Check(invMisses, !p.conditions.onlyOthersFailed(cacheService), "%s has missed %s again after %v", p.node.Name(), key, time.Since(previous))
}
