package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
)

func linesOf(members ...skiff.MemberStatus) []string {
	return problemLines(skiff.Diagnose(members).Problems)
}

func nodeProblems(s *skiff.Stats) []string {
	return linesOf(skiff.MemberStatus{Address: s.Address, Stats: s})
}

// A repair is promised only if there is another member to copy from.
func TestRemedyForDamagedState(t *testing.T) {
	for members, want := range map[int]string{
		1: "a: its state is damaged, and no other member has a copy; keep the directory, and restore a backup: bad block",
		3: "a: its state is damaged, and a restart repairs it from another member: bad block",
	} {
		s := &skiff.Stats{Address: "a", Damage: "bad block", Peers: make([]skiff.Member, members)}
		if got := nodeProblems(s); !slices.Equal(got, []string{want}) {
			t.Errorf("%d members: got %q, want %q", members, got, want)
		}
	}
}

// A restore loses writes, and the data may be intact.
func TestRemedyForAReadError(t *testing.T) {
	s := &skiff.Stats{Address: "a", Damage: "7.ldb: input/output error", Peers: make([]skiff.Member, 1)}
	const want = "a: it cannot read its state; this can be transient, so check the disk and restart the node. " +
		"If the error stays, keep the directory, and restore a backup: 7.ldb: input/output error"
	if got := nodeProblems(s); !slices.Equal(got, []string{want}) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSplitBrainWarning(t *testing.T) {
	reports := func(others ...string) skiff.MemberStatus {
		return skiff.MemberStatus{Stats: &skiff.Stats{OtherClusterPeers: others}}
	}
	if got := linesOf(reports()); got != nil {
		t.Errorf("one cluster: got %q, want no warning", got)
	}
	const b, c = "/dns/b/tcp/9490", "/dns/c/tcp/9490"
	const want = "warning: split brain: another cluster answers at b:9490, c:9490. "
	if got := linesOf(reports(b, c), reports(), reports(b, c)); len(got) != 1 || !strings.HasPrefix(got[0], want) {
		t.Errorf("got %q, want only %q", got, want)
	}
}

func TestOutOfCPUIsAProblem(t *testing.T) {
	if got := nodeProblems(&skiff.Stats{Address: "a"}); len(got) != 0 {
		t.Errorf("an idle node: got %q, want no problem", got)
	}
	const want = "a: its process is out of CPU, and each step of a request waits 300"
	got := nodeProblems(&skiff.Stats{Address: "a", SchedulerDelay: 300 * time.Millisecond})
	if len(got) != 1 || !strings.HasPrefix(got[0], want) {
		t.Errorf("a busy node: got %q, want %q", got, want)
	}
}
