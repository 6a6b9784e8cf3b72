package lifeevents_test

import (
	"bytes"
	"os"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// event happens to a world whose original has written on since the copy. It returns the cluster that
// results, stopped.
type event func(*world) *cluster

// events has the columns of the table, by their headings.
var events = map[string]event{
	"drill":    restoreAsDrill,
	"restore":  restoreAsReplacement,
	"recover":  recoverFirstVoter,
	"relocate": relocateAll,
	"copy":     copyBesideOriginal,
	"rollback": rollBackAllDisks,
	"downtime": stayDown,
	"rotation": rotateSecret,
	"no TLS":   forgetTLS,
}

// elsewhere returns addresses that no cluster has used.
func elsewhere(count int) []string { return addressesIn(2, count) }

func restoreAsDrill(w *world) *cluster { return restoreAt(w, elsewhere(1)[0]) }

func restoreAsReplacement(w *world) *cluster {
	w.original.stop()
	return restoreAt(w, w.original.addresses[0])
}

func restoreAt(w *world, addr string) *cluster {
	c := w.newCluster([]string{addr})
	require.NoError(w, os.MkdirAll(dataDir(c.machines[0]), 0o700))

	_, err := backup.Restore(w.Context(), bytes.NewReader(w.backup), addr, dataDir(c.machines[0]))
	require.NoError(w, err)
	return c
}

// recoverFirstVoter recovers a directory that has all writes.
func recoverFirstVoter(w *world) *cluster {
	get(w, w.original.db(), "any") // the node applies all writes first
	w.original.stop()

	_, err := skiff.Recover(w.Context(), dataDir(w.original.machines[0]))
	require.NoError(w, err)
	return w.newCluster(w.original.addresses[:1], w.original.machines[0])
}

func relocateAll(w *world) *cluster {
	w.original.stop()
	return relocate(w, w.original.machines)
}

// copyBesideOriginal starts the copies at other addresses, as for a staging cluster.
func copyBesideOriginal(w *world) *cluster { return relocate(w, w.copies) }

func relocate(w *world, machines []string) *cluster {
	addresses := elsewhere(len(machines))
	moves := map[string]string{}
	for i, old := range w.original.addresses {
		moves[old] = addresses[i]
	}

	for _, machine := range machines {
		_, err := skiff.Relocate(w.Context(), dataDir(machine), moves)
		require.NoError(w, err)
	}
	return w.newCluster(addresses, machines...)
}

// rollBackAllDisks starts the copies in place of the original, without the recovery that the manual
// demands.
func rollBackAllDisks(w *world) *cluster {
	w.original.stop()
	return w.newCluster(w.original.addresses, w.copies...)
}

// stayDown stops the partner too, because a week of heartbeats would take minutes.
func stayDown(w *world) *cluster {
	w.stopAll()
	time.Sleep(w.downtime)

	if w.partner != nil {
		w.partner.mustStart()
	}
	return w.original
}

// rotateSecret appends a new secret and then deletes the old one. It reissues no token.
func rotateSecret(w *world) *cluster {
	const reloaded = 35 * time.Second // an open connection closes within 30 s
	old, err := os.ReadFile(w.secretFile)
	require.NoError(w, err)
	next := secure.NewSecret()

	w.setSecrets(strings.TrimSpace(string(old)), next)
	time.Sleep(reloaded)
	w.setSecrets(next)
	time.Sleep(reloaded)

	w.original.stop()
	return w.original
}

func forgetTLS(w *world) *cluster {
	w.original.stop()
	w.original.withoutTLS = true
	return w.original
}
