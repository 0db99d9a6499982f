package handoff

// maxJobs is how many calls of State.Import, State.Drop and State.Interrupt run concurrently.
const maxJobs = 32

// jobQueue holds calls of the application that wait for a worker.
//
// Invariant: there is a worker while waiting is not empty.
type jobQueue struct {
	waiting []func()
	workers int
}

// runLocked queues f, and then done, for a worker. what names the State function in messages.
func (d *Driver) runLocked(what string, f func() error, done func(error)) {
	d.jobs.waiting = append(d.jobs.waiting, func() { d.cfg.Guard(what, f, done) })
	if d.jobs.workers == maxJobs {
		return
	}
	d.jobs.workers++
	d.tasks.Go(func() {
		untilReturn(func() {
			for job := d.nextJob(); job != nil; job = d.nextJob() {
				job()
			}
		})
	})
}

// nextJob returns nil if the worker must exit.
func (d *Driver) nextJob() func() {
	d.mu.Lock()
	defer d.mu.Unlock()
	q := &d.jobs
	if len(q.waiting) == 0 || d.ctx.Err() != nil {
		q.waiting = nil
		q.workers--
		return nil
	}
	job := q.waiting[0]
	q.waiting[0], q.waiting = nil, q.waiting[1:]
	return job
}

// untilReturn runs f on another goroutine, and again whenever the application exits that goroutine
// (runtime.Goexit).
func untilReturn(f func()) {
	for returned := false; !returned; {
		exited := make(chan struct{})
		go func() {
			defer close(exited)
			f()
			returned = true
		}()
		<-exited
	}
}
