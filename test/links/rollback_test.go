package links_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/test/process"
)

// A ship is down for over a minute, and returns from an older copy of its directory. By then the hub's
// link has a write of its knowledge waiting, which must not hide the rollback.
func TestShipReturnsFromAnOlderCopy(t *testing.T) {
	t.Parallel()
	command := filepath.Join(t.TempDir(), "skiff")
	require.NoError(t, process.Build("../..", "./cmd/skiff", command))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()

	hub, ship := startSite(ctx, t, command), startSite(ctx, t, command)
	want := map[string]string{}
	write := func(s *site, key string) {
		clustertest.MustPut(t, s.db, key, "1")
		want[key] = "1"
	}
	hub.run("link", "add", "ship", ship.address)
	write(ship, "before the copy")
	awaitContent(t, want, hub, ship)
	oldID := hub.partnerID()

	olderCopy := ship.copyDirectory()
	for i := range 12 { // the link detects a rollback that undoes ten seconds of its work
		write(hub, fmt.Sprint("hub/", i))
		write(ship, fmt.Sprint("ship/", i))
		time.Sleep(time.Second)
	}
	awaitContent(t, want, hub, ship)

	ship.stop()
	time.Sleep(65 * time.Second) // even an idle link stores its knowledge once a minute
	ship.dir = olderCopy
	ship.restart(command)

	awaitContent(t, want, hub, ship)
	clustertest.Until(t, "the hub knows the ship's new site id", func() bool { return hub.partnerID() != oldID })
	if log := hub.log(); !strings.Contains(log, "new site id") {
		t.Errorf("the hub has logged %q, want a warning of the new site id", log)
	}
}

// copyDirectory copies the site's directory while its process is paused, like a snapshot of its volume.
func (s *site) copyDirectory() string {
	require.NoError(s.t, s.process.Signal(syscall.SIGSTOP))
	defer func() { require.NoError(s.t, s.process.Signal(syscall.SIGCONT)) }()

	dir := s.t.TempDir()
	require.NoError(s.t, os.CopyFS(dir, os.DirFS(s.dir)))
	return dir
}

// partnerID returns the site id of the only partner, as of the link's last status.
func (s *site) partnerID() (id string) {
	clustertest.Until(s.t, "the link has a status", func() bool {
		partners, err := link.Partners(s.ctx, s.db)
		require.NoError(s.t, err)
		id = partners[0].Status.B.Site
		return id != ""
	})
	return id
}

func (s *site) log() string {
	text, err := os.ReadFile(s.logFile)
	require.NoError(s.t, err)
	return string(text)
}

// awaitContent waits for at most a minute until each site has exactly the given keys.
func awaitContent(t *testing.T, want map[string]string, sites ...*site) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for _, s := range sites {
		for poll := time.Tick(50 * time.Millisecond); !maps.Equal(s.content(""), want); <-poll {
			if time.Now().After(deadline) {
				t.Fatalf("%s has %q, want %q", s.address, s.content(""), want)
			}
		}
	}
}
