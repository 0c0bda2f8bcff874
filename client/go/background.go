// The keys that still have to be closed after their requests, because PostgreSQL was away.

package idempotency

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	timeInBackground = time.Minute
	firstPause       = 100 * time.Millisecond
	longestPause     = 2 * time.Second
)

// A job is tried until it succeeds. After a lasting error, or after its time, it is given up.
// That time starts again whenever PostgreSQL is only busy.
type job struct {
	try    func(timeout time.Duration) error
	giveUp func(error)

	deadline time.Time
}

// background has one goroutine for all jobs, so an outage does not leave one behind per request.
// That goroutine exists only while there are jobs.
type background struct {
	timeout    time.Duration // for each statement
	isStopping atomic.Bool   // no job gets more time

	lock sync.Mutex
	jobs []job
	idle chan struct{} // nil without the goroutine, which closes the channel when it ends
}

func (b *background) add(j job) {
	if j.deadline.IsZero() {
		j.deadline = time.Now().Add(timeInBackground)
	}
	b.lock.Lock()
	defer b.lock.Unlock()
	b.jobs = append(b.jobs, j)
	if b.idle == nil {
		b.idle = make(chan struct{})
		go b.work()
	}
}

func (b *background) work() {
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		jobs := b.takeJobsOrEnd()
		if jobs == nil {
			return
		}
		time.Sleep(pause)
		for _, j := range jobs {
			b.try(j)
		}
	}
}

func (b *background) takeJobsOrEnd() []job {
	b.lock.Lock()
	defer b.lock.Unlock()
	jobs := b.jobs
	b.jobs = nil
	if jobs == nil {
		close(b.idle)
		b.idle = nil
	}
	return jobs
}

func (b *background) try(j job) {
	timeout := b.timeout
	if b.isStopping.Load() {
		timeout = min(timeout, time.Until(j.deadline))
	}
	err := j.try(timeout)
	if err == nil {
		return
	}
	if isBusy(err) && !b.isStopping.Load() {
		j.deadline = time.Now().Add(timeInBackground)
	}
	if helpsLater(err) && time.Now().Before(j.deadline) {
		b.add(j)
	} else {
		j.giveUp(err)
	}
}

func (b *background) wait(ctx context.Context) error {
	b.isStopping.Store(true)
	b.lock.Lock()
	idle := b.idle
	b.lock.Unlock()
	if idle == nil {
		return nil
	}
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
