// Package jobs runs jobs that are stored in a cluster, such as links and mirrors, on its leader.
// They move with the leadership, so that no process has to be supervised.
package jobs

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/node/database"
)

// Runner runs the jobs of one kind. J is the job's description, as the cluster stores it. Every
// node should have a Runner.
type Runner[J any] struct {
	Kind   string       // name of the job type in log messages
	Logger *slog.Logger // for nil, see logutil.OrDefault

	// Leads reports whether this node leads the cluster.
	Leads func() bool
	// List returns the jobs that should run, by name. A job whose description changes is restarted.
	List func(ctx context.Context) (map[string]J, error)
	// Run runs a job until ctx is done. If it returns earlier, the job is restarted after a delay.
	Run func(ctx context.Context, job J) error
	// Failed stores the error with which a job has exited.
	Failed func(ctx context.Context, job J, err error)

	running map[string]*runningJob[J]
}

// runningJob is a job whose goroutine has been started.
type runningJob[J any] struct {
	job    J
	cancel context.CancelFunc
	exited sync.WaitGroup
}

const (
	// listInterval is how often the list of jobs is polled.
	listInterval = time.Second
	// listTimeout limits one call of List. Leadership is not checked during that call.
	listTimeout = 5 * time.Second
	// retryInterval is the delay before a job that has exited is restarted.
	retryInterval = 5 * time.Second
)

// Serve runs the jobs whenever the node is the leader, until ctx is done. It returns after all jobs
// have exited. Call it once. See also [WithRefusal].
func (r *Runner[J]) Serve(ctx context.Context) error {
	r.Logger = logutil.OrDefault(r.Logger)
	r.running = map[string]*runningJob[J]{}
	defer r.reconcile(ctx, nil) // stops all jobs
	ticker := time.NewTicker(listInterval)
	defer ticker.Stop()
	for {
		if !r.Leads() {
			r.reconcile(ctx, nil)
		} else if jobs, err := r.list(ctx); err == nil { // on error, the current jobs keep running
			r.reconcile(ctx, jobs)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (r *Runner[J]) list(ctx context.Context) (map[string]J, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return r.List(database.Uncounted(ctx))
}

// reconcile starts and stops jobs, so that exactly the given ones run. nil stops all jobs.
func (r *Runner[J]) reconcile(ctx context.Context, jobs map[string]J) {
	var stopping []*runningJob[J]
	for name, running := range r.running {
		if job, ok := jobs[name]; !ok || !reflect.DeepEqual(job, running.job) {
			running.cancel()
			stopping = append(stopping, running)
			delete(r.running, name)
		}
	}
	for _, running := range stopping {
		running.exited.Wait()
	}
	for name, job := range jobs {
		if r.running[name] != nil {
			continue
		}
		jobCtx, cancel := context.WithCancel(ctx)
		running := &runningJob[J]{job: job, cancel: cancel}
		if reason := refusalOf(ctx); reason != nil {
			running.exited.Go(func() { r.refuse(jobCtx, name, job, reason) })
		} else {
			running.exited.Go(func() { r.supervise(jobCtx, name, job) })
		}
		r.running[name] = running
	}
}

// supervise runs a job, and restarts it whenever it exits, until ctx is done.
func (r *Runner[J]) supervise(ctx context.Context, name string, job J) {
	r.Logger.Info(r.Kind+" started", "name", name)
	lastLogged := ""
	for ctx.Err() == nil {
		err := r.Run(ctx, job)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			if err.Error() != lastLogged {
				lastLogged = err.Error()
				r.Logger.Warn(r.Kind+" failed; restarting", "name", name, "err", err)
			}
			r.Failed(ctx, job, err)
		}
		syncutil.Sleep(ctx, retryInterval)
	}
}

// refuse reports that a job must not run, until ctx is done. It stores the reason repeatedly, because
// that can fail, and because a job that is removed and added between two polls loses its status.
func (r *Runner[J]) refuse(ctx context.Context, name string, job J, reason error) {
	r.Logger.Warn(r.Kind+" not started", "name", name, "err", reason)
	for ctx.Err() == nil {
		r.Failed(ctx, job, reason)
		syncutil.Sleep(ctx, retryInterval)
	}
}
