package fleet_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Each case stops one voter, and looks at its warnings.
func TestWarningsOfStoppingVoter(t *testing.T) {
	testmode.OnlyFull(t)
	for name, test := range map[string]struct {
		pods            int
		stateful, leave bool
		want            string // "" for no warning
	}{
		"in memory, with standbys":    {pods: 4, want: "set LeaveOnStop"},
		"in memory, without standbys": {pods: 3},
		"in memory, leaving":          {pods: 4, leave: true},
		"permanent, with standbys":    {pods: 4, stateful: true},
		"permanent and alone":         {pods: 1, stateful: true},
		"the last, in memory":         {pods: 1, leave: true, want: "the cluster cannot restart"},
		"the last, with a directory":  {pods: 1, stateful: true, leave: true, want: "can restart only from volume"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				initial := min(test.pods, 3)
				s := &workload{name: "web", stateful: test.stateful, replicas: initial, surge: fixed(0), unavailable: fixed(0)}
				s.options = func() skiff.Options {
					return skiff.Options{Expect: initial, Discover: headlessService{w, []*workload{s}}, LeaveOnStop: test.leave}
				}
				w.add(s)
				w.settle()
				w.scale(s, test.pods)
				w.verify()

				voters, _ := w.voters()
				warnings := w.live()[voters[0]].Subscribe(16, skiff.KindWarning)
				w.terminateOne(voters)

				var got string
				for e := range warnings.C { // until the node has stopped
					if warning, ok := e.(skiff.Warning); ok {
						got += warning.Err.Error()
					}
				}
				if !strings.Contains(got, test.want) || test.want == "" && got != "" {
					t.Errorf("got the warnings %q, want %q", got, test.want)
				}
			})
		})
	}
}

func TestWarningOfInMemoryStandby(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.addStatefulSet(3)
		w.verify()
		warnings := w.leader().Subscribe(16, skiff.KindWarning)
		defer warnings.Close()
		w.addStandbys(&workload{name: "disk", stateful: true})
		if len(warnings.C) > 0 {
			t.Errorf("got %v for standbys with disks", <-warnings.C)
		}
		w.addStandbys(&workload{name: "memory"})
		if got := clustertest.NextOf[skiff.Warning](t, warnings).Err; !strings.Contains(got.Error(), "Nonvoter") {
			t.Errorf("got the warning %q, want one that advises Nonvoter", got)
		}
	})
}
