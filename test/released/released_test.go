package released

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Nodes refuse the releases before the latest one. A new leader stops those by raising the minimum
// feature level, so each version needs a new level.
func TestOnlyTheLatestReleaseIsAPeer(t *testing.T) {
	if wire.OldestPeer != Supported.Name {
		t.Errorf("wire.OldestPeer is %s, want %s", wire.OldestPeer, Supported.Name)
	}
	if since := command.SupportedLevels.Latest().Since; since != skiff.Version {
		t.Errorf("the latest feature level is from %s, want one from %s", since, skiff.Version)
	}

	lowest, next := command.SupportedLevels[command.MinLevel-1], command.SupportedLevels[command.MinLevel]
	if lowest.Since != Supported.Name || next.Since != skiff.Version {
		t.Errorf("command.MinLevel is %d, want the highest level of %s", command.MinLevel, Supported.Name)
	}
}

// The sources of each released version declare that version. TestAPI shows that they are complete.
func TestSources(t *testing.T) {
	for _, s := range States {
		version := git(t, "show", s.Commit+":stats.go")
		if want := `Version = "` + s.Name + `"`; !strings.Contains(version, want) {
			t.Errorf("stats.go of %s, commit %s, lacks %s", s.Name, s.Commit, want)
		}
	}
}
