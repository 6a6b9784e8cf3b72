package jobs

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeCluster is one node's view of the stored jobs, with a record of the running jobs.
type fakeCluster struct {
	sync.Mutex
	leads   bool
	jobs    map[string]string
	err     error
	running map[string]string
	failed  int
}

func (s *fakeCluster) change(do func()) {
	s.Lock()
	defer s.Unlock()
	do()
}

func (s *fakeCluster) runner() *Runner[string] {
	return &Runner[string]{
		Kind:  "job",
		Leads: func() bool { s.Lock(); defer s.Unlock(); return s.leads },
		List: func(context.Context) (map[string]string, error) {
			s.Lock()
			defer s.Unlock()
			return maps.Clone(s.jobs), s.err
		},
		Run: func(ctx context.Context, job string) error {
			if job == "broken" {
				return errors.New("broken")
			}
			s.change(func() { s.running[job] = job })
			<-ctx.Done()
			s.change(func() { delete(s.running, job) })
			return ctx.Err()
		},
		Failed: func(context.Context, string, error) { s.change(func() { s.failed++ }) },
	}
}

// The stored jobs run only on the leader, and are restarted or stopped when they change.
func TestServe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &fakeCluster{jobs: map[string]string{"a": "1", "b": "2"}, running: map[string]string{}}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- s.runner().Serve(ctx) }()

		for _, step := range []struct {
			name   string
			change func()
			want   []string
		}{
			{"another node leads", func() {}, nil},
			{"this one leads", func() { s.leads = true }, []string{"1", "2"}},
			{
				"a job changes, and another one is new",
				func() { s.jobs = map[string]string{"a": "3", "b": "2", "c": "4"} },
				[]string{"2", "3", "4"},
			},
			{"the list cannot be read", func() { s.jobs, s.err = nil, errors.New("no quorum") }, []string{"2", "3", "4"}},
			{
				"a job is removed, and another one fails",
				func() { s.jobs, s.err = map[string]string{"b": "2", "c": "broken"}, nil },
				[]string{"2"},
			},
			{"another node leads again", func() { s.leads = false }, nil},
		} {
			s.change(step.change)
			time.Sleep(2 * listInterval)
			s.change(func() {
				if len(s.running) != len(step.want) {
					t.Errorf("%s: %v run, want %v", step.name, s.running, step.want)
				}
				for _, job := range step.want {
					if s.running[job] == "" {
						t.Errorf("%s: %v run, want %v", step.name, s.running, step.want)
					}
				}
			})
		}

		s.change(func() { s.leads = true })
		time.Sleep(10 * retryInterval)
		cancel()
		<-ended
		if s.failed < 10 || len(s.running) > 0 {
			t.Errorf("the failing job started %d times, want at least 10; still running: %v, want none", s.failed, s.running)
		}
	})
}
