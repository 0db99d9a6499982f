package promises

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
)

const (
	jobCount   = 24
	jobCleanup = 20 * time.Millisecond // from the cancellation until the last write
	maxJobIdle = 2 * time.Second
)

var raiseJob = rpc.NewMethod[write, int](jobsService+".Raise", rpc.Idempotent())

// jobs records what the functions of the shard group do on all nodes.
type jobs struct {
	keys []string

	mu    sync.Mutex
	byKey map[string]*job
}

type job struct {
	runners   []*process // including those that have crashed, whose code goes on for a moment
	idleSince time.Time
	saved     ack // the latest run's last write, and the start of that run
}

func newJobs() *jobs {
	all := &jobs{byKey: map[string]*job{}}
	for i := range jobCount {
		all.keys = append(all.keys, fmt.Sprint("job-", i))
		all.byKey[all.keys[i]] = &job{idleSince: time.Now()}
	}
	return all
}

// update returns a job as change has left it.
func (all *jobs) update(key string, change func(*job)) job {
	all.mu.Lock()
	defer all.mu.Unlock()
	change(all.byKey[key])
	return *all.byKey[key]
}

func (w *Workload) shardQuorum() int {
	return w.options.ShardQuorum(len(w.conditions.serversOf(jobsService)))
}

func (p *process) serveJobs() {
	work := func(ctx context.Context, _ string, _ ack) {
		<-ctx.Done()
		time.Sleep(jobCleanup)
	}
	if p.options.HasHandoff {
		work = p.statefulJob()
	}
	run := func(ctx context.Context, key string) error {
		j := p.jobs.update(key, func(j *job) { j.runners = append(slices.Clip(j.runners), p) })
		defer p.jobs.update(key, func(j *job) {
			at := slices.Index(j.runners, p)
			j.runners = slices.Concat(j.runners[:at], j.runners[at+1:])
			j.idleSince = time.Now()
		})
		if p.conditions.promiseState(jobsService, time.Now()) || p.conditions.promiseExclusion(p.shardQuorum()) {
			others := j.runners[:len(j.runners)-1]
			p.cfg.Check(invShardOnce, !p.isAlive() || !slices.ContainsFunc(others, (*process).isAlive), "%s has started %s, which still runs elsewhere", p.node.Name(), key)
		}
		work(ctx, key, j.saved)
		return nil
	}
	must(shard.New(p.node, jobsService, run, shard.Quorum(p.shardQuorum()))).Set(p.jobs.keys)
}

// statefulJob returns work that counts its runs, as its last act. Half of the keys do so through a call to themselves.
func (p *process) statefulJob() func(ctx context.Context, key string, previous ack) {
	raise := p.serveCounters(raiseJob)
	return func(ctx context.Context, key string, previous ack) {
		began := time.Now()
		partition := p.node.TableOf(jobsService).Partition(key)
		runs := raise(partition, key, 0)
		if p.conditions.promiseState(jobsService, previous.began) {
			p.cfg.Check(invShardState, runs >= previous.value, "%s has counted %d runs, but starts with %d on %s", key, previous.value, runs, p.node.Name())
		}
		<-ctx.Done()
		time.Sleep(jobCleanup)
		if slices.Index(p.jobs.keys, key)%2 == 0 {
			raise(partition, key, runs+1)
		} else if _, err := raiseJob.Call(context.Background(), p.node, &write{Key: key, Value: runs + 1}, rpc.Key(key)); err != nil {
			return
		}
		p.jobs.update(key, func(j *job) { j.saved = ack{runs + 1, began} })
	}
}

func (w *Workload) checkIdleJobs() {
	from := time.Now().Add(-maxJobIdle)
	if !w.conditions.onlyDeployedSince(from) || len(w.conditions.lossySince(from)) > 0 || w.conditions.serversSince(jobsService, from) < w.shardQuorum() {
		return
	}
	w.jobs.mu.Lock()
	defer w.jobs.mu.Unlock()
	for _, key := range w.jobs.keys {
		if j := w.jobs.byKey[key]; len(j.runners) == 0 {
			w.cfg.Check(invShardIdle, j.idleSince.After(from), "%s has run nowhere for %v", key, time.Since(j.idleSince))
		}
	}
}
