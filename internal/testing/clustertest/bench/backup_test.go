package bench_test

import (
	"bytes"
	"io"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// BenchmarkBackup measures backups of a million keys through Dial. It reports two ratios:
//   - speed: the duration of an unthrottled snapshot transfer in the same run, divided by the
//     backup's duration. Above 1, the backup is faster.
//   - limited-writes: the throughput of eight writers during a backup limited to 16 MiB/s (the
//     default of "skiff backup"), relative to their throughput before the backup.
func BenchmarkBackup(b *testing.B) {
	c := newBenchCluster(b, 1_000_000, unlimited)
	client, err := skiff.Dial(clustertest.Context(b), c.addrs, skiff.DialOptions{})
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()

	take := func(w io.Writer) time.Duration {
		begun := time.Now()
		if _, err := client.Cluster().Backup(b.Context(), w); err != nil {
			b.Fatal(err)
		}
		return time.Since(begun)
	}

	var transfers, backups, restores time.Duration
	var writes float64
	for b.Loop() {
		b.StopTimer()
		transfers += c.transfer().took
		b.StopTimer()

		w := newWriters(c.nodes[c.leader()].DB(), 8)
		b.StartTimer()
		backups += take(io.Discard)
		b.StopTimer()

		before := w.rate(3 * time.Second)
		w.reset()
		take(&throttledWriter{b: b, limiter: rate.NewLimiter(16<<20, 1<<20)})
		writes += w.stop() / before

		restores += restore(b, client)
		b.StartTimer()
	}

	b.ReportMetric(backups.Seconds()/float64(b.N), "backup-s")
	b.ReportMetric(restores.Seconds()/float64(b.N), "restore-s")
	b.ReportMetric(transfers.Seconds()/backups.Seconds(), "speed")
	b.ReportMetric(writes/float64(b.N), "limited-writes")
}

// restore measures how long it takes to restore the latest state.
func restore(b *testing.B, client *skiff.DB) time.Duration {
	var file bytes.Buffer
	if _, err := client.Cluster().Backup(b.Context(), &file); err != nil {
		b.Fatal(err)
	}
	begun := time.Now()
	if _, err := backup.Restore(b.Context(), &file, "127.0.0.1:9490", filepath.Join(b.TempDir(), "restored")); err != nil {
		b.Fatal(err)
	}
	return time.Since(begun)
}

// throttledWriter is an io.Writer that discards data at a limited rate.
type throttledWriter struct {
	b       *testing.B
	limiter *rate.Limiter
}

func (s *throttledWriter) Write(b []byte) (written int, err error) {
	for written < len(b) {
		n := min(len(b)-written, s.limiter.Burst())
		if err := s.limiter.WaitN(s.b.Context(), n); err != nil {
			return written, err
		}
		written += n
	}
	return written, nil
}
