package released_test

import (
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// A voter stays superseded while the restored node is down. The restored node still knows its
// ancestor, and so supersedes a further voter.
func checkSuperseded(t *testing.T, s *sample) {
	told := s.launch(t, "told", skiff.Options{})
	wantError(t, "wait for the superseded voter", told.WaitReady(clustertest.Context(t)), skiff.ErrPeersDisagree)

	clustertest.WantValue(t, s.start(t, "restored").DB(), "k", "v")
	unaware := s.launch(t, "unaware", skiff.Options{})
	wantError(t, "wait for the other voter", unaware.WaitReady(clustertest.Context(t)), skiff.ErrPeersDisagree)
}
