package recovery_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// configurationEntry returns a log entry with a configuration of voters.
func configurationEntry(index uint64, voters ...raft.ServerID) *raft.Log {
	var c raft.Configuration
	for _, v := range voters {
		c.Servers = append(c.Servers, raft.Server{ID: v, Address: raft.ServerAddress(v)})
	}
	return &raft.Log{Index: index, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}
}

// Recover refuses a directory in which no Raft configuration includes the node.
func TestRecoverDirectoryOfNonmember(t *testing.T) {
	t.Parallel()
	const self, other = "/ip4/10.0.0.1/tcp/9490", "/ip4/10.0.0.2/tcp/9490"
	register := &raft.Log{
		Index:      2,
		Term:       1,
		Data:       command.EncodeRegister(command.Proof{}),
		Extensions: command.EncodeStamp(command.Stamp{}),
	}

	for _, test := range []struct {
		name    string
		entries []*raft.Log
		want    string
	}{
		{"a configuration of others", []*raft.Log{configurationEntry(1, other), register}, other},
		{"removed again", []*raft.Log{configurationEntry(1, self, other), configurationEntry(2, other)}, ""},
		{"an entry that cannot be applied", []*raft.Log{
			configurationEntry(1, self, other),
			{Index: 2, Term: 1, Data: []byte("from the future")},
		}, "log entry 2"},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "node")
			d, err := datadir.Open(dir, self, string(skiff.LogStoreBolt))
			require.NoError(t, err)
			require.NoError(t, d.Close())

			log, err := raftlog.Open(func() (*raftlog.Stores, error) {
				return raftlog.OpenDir(filepath.Join(dir, "raft"), raftlog.Kind(skiff.LogStoreBolt))
			}, raftlog.Config{})
			require.NoError(t, err)
			require.NoError(t, log.SetTerm(1))
			require.NoError(t, log.StoreLogs(test.entries))
			require.NoError(t, log.Close())
			identity, err := os.ReadFile(filepath.Join(dir, "skiff.json"))
			require.NoError(t, err)

			report, err := skiff.Recover(t.Context(), dir)
			switch {
			case test.want == "":
				if err != nil || !slices.Equal(report.OldMembers, []string{other}) || report.Unapplied != 2 {
					t.Errorf("got %+v, %v, want the old member %s and 2 unapplied entries", report, err, other)
				}
				return
			case err == nil || !bytes.Contains([]byte(err.Error()), []byte(test.want)):
				t.Errorf("got %v, want an error about %s", err, test.want)
			case errors.Is(err, skiff.ErrNotMember) != (test.want == other):
				t.Errorf("is %v ErrNotMember?", err)
			}
			if after, err := os.ReadFile(filepath.Join(dir, "skiff.json")); err != nil ||
				!bytes.Equal(after, identity) {
				t.Errorf("skiff.json was %s and is %s, %v", identity, after, err)
			}
		})
	}
}
