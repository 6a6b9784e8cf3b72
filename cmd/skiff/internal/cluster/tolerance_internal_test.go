package cluster

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func TestFaultTolerance(t *testing.T) {
	t.Parallel()
	type peers = []skiff.MemberStatus
	leader := func(term uint64, reached int) skiff.MemberStatus {
		return skiff.MemberStatus{
			Voter: true,
			Role:  skiff.StateLeader,
			Stats: &skiff.Stats{LastIndex: 1, Term: term, ReachedVoters: reached},
		}
	}
	up := skiff.MemberStatus{Voter: true, Role: skiff.StateFollower, Stats: &skiff.Stats{LastIndex: 1}}
	rolledBack := skiff.MemberStatus{Voter: true, Role: skiff.StateWaiting, Stats: &skiff.Stats{LastIndex: 1}}
	replica := skiff.MemberStatus{Role: skiff.StateFollower, Stats: &skiff.Stats{}}
	down := skiff.MemberStatus{Voter: true, LastContact: -1}
	full := skiff.MemberStatus{Voter: true, Role: skiff.StateFollower, Stats: &skiff.Stats{LastIndex: 1, DiskFree: 1, DiskReserve: 2}}
	stalled := func(p skiff.MemberStatus) skiff.MemberStatus { p.Stalled = true; return p }
	const none = "warning: the cluster cannot survive another failure "
	for _, test := range []struct {
		name  string
		peers peers
		want  string
	}{
		{"one", peers{leader(1, 1)}, none + "(voters available: 1 of 1)"},
		{"two and a replica", peers{leader(1, 2), up, replica}, none + "(voters available: 2 of 2)"},
		{"three", peers{leader(1, 3), up, up}, "the cluster survives 1 more failure (voters available: 3 of 3)"},
		{"five", peers{leader(1, 5), up, up, up, up}, "the cluster survives 2 more failures (voters available: 5 of 5)"},
		{"dead containers", peers{leader(1, 3), up, up, down, down}, none + "(voters available: 3 of 5)"},
		{"the leader misses one", peers{leader(1, 2), up, up}, none + "(voters available: 2 of 3)"},
		{"a deposed leader", peers{leader(2, 2), leader(1, 1), up}, none + "(voters available: 2 of 3)"},
		{"a leader that does not count", peers{leader(1, 0), up, down}, none + "(voters available: 2 of 3)"},
		{"no leader", peers{up, up, up}, "warning: no leader (voters available: 3 of 3); if that lasts, the logs of the nodes say why"},
		{
			"one full disk", peers{leader(1, 3), up, full},
			"warning: the cluster cannot survive another failure (voters available: 3 of 3, 1 with a full disk)",
		},
		{
			"one full, one down",
			peers{leader(1, 2), down, full},
			"warning: the cluster is read-only, because too many disks are full (voters available: 2 of 3)",
		},
		{"a stalled voter, and a leader that does not count", peers{leader(1, 0), up, stalled(up)}, none + "(voters available: 2 of 3)"},
		{"a stalled voter with a full disk", peers{leader(1, 2), up, stalled(full)}, none + "(voters available: 2 of 3)"},
		{
			"a stalled leader", peers{stalled(leader(1, 0)), up, up},
			"warning: no leader (voters available: 2 of 3); if that lasts, the logs of the nodes say why",
		},
		{"no quorum", peers{up, rolledBack, down, replica}, "warning: no quorum (voters available: 1 of 3, 2 needed)"},
	} {
		if got := toleranceLine(skiff.Diagnose(test.peers)); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

// peers, stats and top all name damaged and full disks.
func TestDiskProblemsAreShown(t *testing.T) {
	t.Parallel()
	stats := skiff.Stats{Address: "a", Damage: "7.ldb: checksum mismatch", DiskFree: 1 << 20, DiskReserve: 2 << 20}
	member := skiff.MemberStatus{Address: "a", Stats: &stats}
	stats.Problems = skiff.Diagnose([]skiff.MemberStatus{member}).Problems
	for name, show := range map[string]func(*cli.Env) error{
		"peers": func(e *cli.Env) error { printPeerNotes(e.Stderr, []skiff.MemberStatus{member}); return nil },
		"stats": func(e *cli.Env) error { return printStats(e, "table", []cli.Answer[skiff.Stats]{{Value: stats}}) },
		"top":   func(e *cli.Env) error { return newScreen(e, "table").show([]TopRow{{MemberStatus: member}}, nil) },
	} {
		var notes strings.Builder
		err := show(&cli.Env{Stdout: io.Discard, Stderr: &notes, Getenv: func(string) string { return "" }})
		if got := notes.String(); err != nil || !strings.Contains(got, stats.Damage) ||
			!strings.Contains(got, "a: its disk is full: 1.0 MiB are free") {
			t.Errorf("%s: got %q, %v, want notes about the full disk and about %q", name, got, err, stats.Damage)
		}
	}
}

// The leader's report of a stall is shown even if the member's own status does not arrive.
func TestStalledMemberIsShown(t *testing.T) {
	t.Parallel()
	var notes strings.Builder
	printPeerNotes(&notes, []skiff.MemberStatus{{Address: "a", Stalled: true}})
	if got, want := notes.String(), "a: it is stalled"; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A voter that receives a snapshot lowers the fault tolerance, so the notes must name it. The import
// can take minutes without an acknowledgment, which is no fault of its disk or network.
func TestVoterThatReceivesASnapshotIsShown(t *testing.T) {
	t.Parallel()
	stats := &skiff.Stats{SnapshotTransfers: []skiff.SnapshotTransfer{{Receiving: true, Bytes: 1}}}
	for _, stalled := range []bool{false, true} {
		got := linesOf(skiff.MemberStatus{Address: "a", Voter: true, Stalled: stalled, Stats: stats})
		if want := "a: it is receiving a snapshot"; len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("stalled %t: got %q, want only %q", stalled, got, want)
		}
	}
}

func TestNotesCountManyUnreachableNonvoters(t *testing.T) {
	t.Parallel()
	peers := []skiff.MemberStatus{
		{Address: "voter", Voter: true, Error: "refused"},
		{Address: "failed", Connected: true, Error: "disk error"},
	}
	for i := range 100 {
		peers = append(peers, skiff.MemberStatus{Address: fmt.Sprint("replica", i), Error: "refused"})
	}
	var notes strings.Builder
	printPeerNotes(&notes, peers)
	const want = "voter: refused\nfailed: disk error\nwarning: 100 of 101 nonvoters are unreachable;"
	if got := notes.String(); !strings.HasPrefix(got, want) || strings.Count(got, "\n") != 4 {
		t.Errorf("got\n%s\nwant four lines that begin with\n%s", got, want)
	}
}
