package sites_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/link"
)

// withRolledBackLink links the source with the target, and rolls the source back. Its link has found
// that out. The target has a copy of the source's key "session", which expires in an hour.
func withRolledBackLink(t *testing.T, test func(s twoSites, here string)) {
	withTwoSites(t, func(s twoSites) {
		here := "--node=" + s.source.Address(0)
		s.ok("put", "session", "1", "--ttl", "1h", here)
		s.ok("link", "add", "paris", s.target.Address(0), here)
		s.ok("link", "sync", "paris", here)
		s.source.CopyDisk(0)
		s.ok("put", "lost", "1", here)
		s.ok("link", "sync", "paris", here)

		s.source.Kill(0)
		s.source.PutBackDisk(0)
		s.source.Restart(0)
		if r := s.run(s.t.Context(), "link", "sync", "paris", here); r.Code != 1 || !strings.Contains(r.Stderr, "paused") {
			s.t.Fatalf("link sync: got %+v, want exit code 1 with 'paused'", r)
		}
		test(s, here)
	})
}

func TestResumeAfterRollback(t *testing.T) {
	withRolledBackLink(t, func(s twoSites, here string) {
		if got := s.ok("link", "status", here); !strings.Contains(got, "'skiff link resume paris'") {
			s.t.Errorf("the status is %q, want it to name 'skiff link resume paris'", got)
		}

		s.ok("link", "resume", "paris", here)
		s.ok("link", "sync", "paris", here)
		s.ok("get", "lost", here)
	})
}

func TestPauseInACopyOnlyEndsTheAlert(t *testing.T) {
	withRolledBackLink(t, func(s twoSites, here string) {
		s.ok("link", "pause", "paris", here)
		partners, err := link.Partners(s.t.Context(), s.source.DB(0))
		if err != nil || !partners[0].PauseAcknowledged {
			s.t.Errorf("got %+v, %v, want an acknowledged pause", partners, err)
		}

		for _, command := range []string{"sync", "remove"} {
			if r := s.run(s.t.Context(), "link", command, "paris", here); !strings.Contains(r.Stderr, "rolled back") {
				s.t.Errorf("link %s: got %+v, want a refusal with 'rolled back'", command, r)
			}
		}

		s.ok("link", "resume", "paris", here)
		s.ok("link", "sync", "paris", here)
	})
}

// Storing an unchanged partner counts as adding it again, which would admit an unknown cluster.
func TestRepeatedPauseStoresNothing(t *testing.T) {
	withRolledBackLink(t, func(s twoSites, here string) {
		s.ok("link", "pause", "paris", here)
		before := s.source.Node(0).Stats().AppliedIndex

		s.ok("link", "pause", "paris", here)
		if got := s.source.Node(0).Stats().AppliedIndex; got != before {
			s.t.Errorf("the applied index went from %d to %d, want no write", before, got)
		}
	})
}

// The original may still run, and has to end its keys' copies itself.
func TestRemovalInACopyLeavesThePartnerAlone(t *testing.T) {
	withRolledBackLink(t, func(s twoSites, here string) {
		if r := s.run(s.t.Context(), "link", "remove", "paris", here); r.Code != 1 || !strings.Contains(r.Stderr, "--force") {
			s.t.Errorf("got %+v, want exit code 1 with '--force'", r)
		}

		r := s.run(s.t.Context(), "link", "remove", "paris", "--force", here)
		if r.Code != 0 || strings.Contains(r.Stderr, "in the partner") {
			s.t.Errorf("got %+v, want exit code 0, and no copy that expires in the partner", r)
		}
	})
}
