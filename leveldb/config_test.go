package leveldb

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These tests change the process-wide configuration, so they do not run in parallel.

func TestInvalidConfig(t *testing.T) {
	defer configured.Store(nil)
	o := skiff.Options{Dir: t.TempDir()}
	for field, c := range map[string]Config{
		"Active":   {Active: "two"},
		"Reads":    {Active: ActiveOne, Reads: skiff.StaleReads},
		"Failover": {Active: ActiveOne, Failover: time.Millisecond},
	} {
		require.NoError(t, Configure(c)) // ignored without an address
		c.Address, c.Options = "10.0.0.1", o
		clustertest.WantOptionError(t, Configure(c), field)
	}

	clustertest.WantOptionError(t, Configure(Config{Options: skiff.Options{Peers: []string{"a"}}}), "Address")
	if r := configured.Load(); r != nil {
		t.Errorf("got the configuration %+v, want none", r)
	}
}

func TestInvalidEnvironment(t *testing.T) {
	t.Setenv("SKIFF_ADDRESS", "10.0.0.1")

	for name, values := range map[string][]string{
		"SKIFF_READS":          {"stale"},
		"SKIFF_FAILOVER":       {"5", "0", "10ms", "-3s"},
		"SKIFF_MAX_BATCH_SIZE": {"-1", "MiB", "3 apples", "17592186044417MiB"},
	} {
		for _, value := range values {
			t.Setenv(name, value)
			_, err := ConfigFromEnv()
			clustertest.WantOptionError(t, err, name)
		}
		t.Setenv(name, "")
	}
}

// Each standby would serve a new, empty database.
func TestPeersWithoutAddress(t *testing.T) {
	t.Setenv("SKIFF_ADDRESS", " ")
	require.NoError(t, ReplicateFromEnv())

	for _, name := range []string{"SKIFF_PEERS", "SKIFF_JOIN"} {
		t.Setenv(name, "10.0.0.1")
		clustertest.WantOptionError(t, ReplicateFromEnv(), "SKIFF_ADDRESS")
		t.Setenv(name, "")
	}
}

// A path with quotes or a comment misses the volume. The error says where the data has gone.
func TestQuotedPathInEnvironment(t *testing.T) {
	t.Setenv("SKIFF_ADDRESS", "10.0.0.1")
	for _, name := range []string{"SKIFF_DIR", "SKIFF_LOCAL", "SKIFF_TLS_CA", "SKIFF_TLS_CERT", "SKIFF_TLS_KEY"} {
		for _, value := range []string{`"/data"`, `'/data'`, "\"/data\"\r", "/data # comment", "/data\t#"} {
			t.Setenv(name, value)
			_, err := ConfigFromEnv()
			clustertest.WantOptionError(t, err, name)

			literal, _ := datadir.Abs(value)
			if !strings.Contains(fmt.Sprint(err), fmt.Sprintf("%q", literal)) {
				t.Errorf("%s=%q: got %v, want %q in it", name, value, err, literal)
			}
		}
		t.Setenv(name, "")
	}
}

// A tiny size without a unit is accepted as bytes, with a warning.
func TestTinySizeInEnvironment(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	t.Setenv("SKIFF_ADDRESS", "10.0.0.1")
	t.Setenv("SKIFF_ACTIVE", "one")

	for _, test := range []struct {
		name, value string
		warns       bool
	}{
		{"SKIFF_MAX_KEY_SIZE", "4", true},
		{"SKIFF_MAX_KEY_SIZE", "256", false},
		{"SKIFF_MAX_VALUE_SIZE", "16", true},
		{"SKIFF_MAX_VALUE_SIZE", "16B", false},
		{"SKIFF_MAX_VALUE_SIZE", "0", false},
		{"SKIFF_MAX_BATCH_SIZE", "512", true},
		{"SKIFF_MAX_BATCH_SIZE", "4096", false},
	} {
		var log strings.Builder
		slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
		t.Setenv(test.name, test.value)

		_, err := ConfigFromEnv()
		require.NoError(t, err)
		if warns := strings.Contains(log.String(), test.name); warns != test.warns {
			t.Errorf("%s=%s: got the log %q, want a warning: %t", test.name, test.value, log.String(), test.warns)
		}

		t.Setenv(test.name, "")
	}
}

// A path keeps what a shell would have trimmed or expanded, with a warning.
func TestShellSyntaxInEnvironment(t *testing.T) {
	t.Chdir(t.TempDir())
	defer slog.SetDefault(slog.Default())
	t.Setenv("SKIFF_ADDRESS", "10.0.0.1")
	t.Setenv("SKIFF_ACTIVE", "one")

	for _, name := range []string{"SKIFF_DIR", "SKIFF_LOCAL", "SKIFF_TLS_CA", "SKIFF_TLS_CERT", "SKIFF_TLS_KEY"} {
		for value, warns := range map[string]bool{
			" /data": true, "/data\r": true, "~/data": true, "$HOME/data": true,
			"/data#1": false, "users'": false, "/data": false, "my data/it's~": false,
		} {
			var log strings.Builder
			slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
			t.Setenv(name, value)
			if name == "SKIFF_DIR" && strings.IndexAny(value, "~$") == 0 { // only an existing one is accepted
				_, err := ConfigFromEnv()
				clustertest.WantOptionError(t, err, name)
				require.NoError(t, os.MkdirAll(value, 0o755))
			}

			c, err := ConfigFromEnv()
			require.NoError(t, err)
			if strings.Contains(log.String(), name) != warns || c.Options.Dir != os.Getenv("SKIFF_DIR") {
				t.Errorf("%s=%q: got the log %q and Dir %q; want a warning: %t, and no change",
					name, value, log.String(), c.Options.Dir, warns)
			}
		}
		t.Setenv(name, "")
	}
}

// An error about a size limit names each variable that must change.
func TestLimitErrorsNameVariables(t *testing.T) {
	defer configured.Store(nil)
	t.Setenv("SKIFF_ADDRESS", "10.0.0.1")
	t.Setenv("SKIFF_ACTIVE", "one")
	t.Setenv("SKIFF_DIR", t.TempDir())
	t.Setenv("SKIFF_MAX_VALUE_SIZE", "20MiB")

	_, err := ConfigFromEnv()
	require.NoError(t, err) // the program may still raise MaxBatchSize
	configErr := ReplicateFromEnv()
	clustertest.WantOptionError(t, configErr, "MaxValueSize")

	var importErr error
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachinesOn(t, memnet.New(), 1)
		m.replicas[0].options.Limits = skiff.Limits{MaxValueSize: 2000, MaxBatchSize: 3000}
		db, err := OpenFile(m.path(0, "db"), nil)
		require.NoError(t, err)
		require.NoError(t, errors.Join(db.Put([]byte("k"), make([]byte, 4000), nil), db.Close()))
		_, importErr = m.replicas[0].openFile(m.path(0, "db"), nil)
	})

	for _, err := range []error{configErr, importErr} {
		if got := regexp.MustCompile(`SKIFF_\w+`).
			FindAllString(fmt.Sprint(err), -1); fmt.Sprint(got) != "[SKIFF_MAX_VALUE_SIZE SKIFF_MAX_BATCH_SIZE]" {
			t.Errorf("got %v, want the variables of the value and the batch in it", err)
		}
	}
}

// An import that looks each key up before it writes it exceeds a Node's default MaxReadSet.
func TestDefaultReadSetHoldsAnImport(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		db := newMachinesOn(t, memnet.New(), 1).openOne(0, nil)
		defer db.Close()
		tr, err := db.OpenTransaction()
		require.NoError(t, err)

		for i := range 30_000 {
			key := fmt.Appendf(nil, "%032d", i)
			_, err := tr.Has(key, nil)
			require.NoError(t, errors.Join(err, tr.Put(key, nil, nil)))
		}
		require.NoError(t, tr.Commit())
	})
}

// The variables reach the database, and OnNode gets a new node for each OpenFile.
func TestConfigFromEnv(t *testing.T) {
	defer configured.Store(nil)
	for name, value := range map[string]string{
		"SKIFF_ADDRESS":        "10.0.0.1",
		"SKIFF_DIR":            t.TempDir(),
		"SKIFF_ACTIVE":         "one",
		"SKIFF_READS":          "lease",
		"SKIFF_FAILOVER":       "5s",
		"SKIFF_MAX_KEY_SIZE":   "100",
		"SKIFF_MAX_VALUE_SIZE": "2KiB",
		"SKIFF_MAX_BATCH_SIZE": "32MiB",
		"SKIFF_MAX_READ_SET":   "8MiB",
	} {
		t.Setenv(name, value)
	}

	clustertest.Bubble(t, func(t *testing.T) {
		c, err := ConfigFromEnv()
		require.NoError(t, err)
		c.Options.Transport = memnet.New().Host("/ip4/10.0.0.1/tcp/9163")
		nodes := map[*skiff.Node]bool{}
		c.OnNode = func(database string, node *skiff.Node) {
			nodes[node] = true
			if database != "db" {
				t.Errorf("OnNode got the name %q, want db", database)
			}
		}

		require.NoError(t, Configure(c))
		r, limits := configured.Load(), skiff.Limits{
			MaxKeySize:   100,
			MaxValueSize: 2 << 10,
			MaxBatchSize: 32 << 20,
			MaxReadSet:   8 << 20,
		}
		if r.reads != skiff.LeaseReads || r.lockTTL != 5*time.Second || r.options.Limits != limits {
			t.Errorf("got %v, %v and %+v, want lease, 5s and %+v", r.reads, r.lockTTL, r.options.Limits, limits)
		}
		if own := r.logger.Enabled(t.Context(), slog.LevelInfo); !own || r.options.Logger != nil {
			t.Errorf("info is logged for the migration: %v, and the node has the logger %v; want true and the default",
				own, r.options.Logger)
		}

		path := t.TempDir() + "/db"
		for range 2 {
			db, err := OpenFile(path, nil)
			require.NoError(t, err)
			if err := db.Put(nil, make([]byte, 3<<10), nil); !errors.Is(err, skiff.ErrTooLarge) {
				t.Errorf("a large value: got %v, want ErrTooLarge", err)
			}
			require.NoError(t, db.Close())
		}

		if len(nodes) != 2 {
			t.Errorf("OnNode got %d nodes, want 2", len(nodes))
		}
	})
}
