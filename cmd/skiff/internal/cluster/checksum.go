package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// The lead time is the time between requesting a checksum at a future log index and the nodes
// reaching that index. The request must arrive within it. It starts at minLeadTime, and doubles
// with each attempt, up to maxLeadTime.
const (
	minLeadTime = 250 * time.Millisecond
	maxLeadTime = time.Second // a node waits for the index for RPCTimeout, by default 2 s
)

// minAttempts is how often the nodes may miss a common index, even if one pass over a large state
// outlasts the timeout. The last two of these attempts have maxLeadTime.
const minAttempts = 5

func NewChecksumCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "checksum",
		Short: "Verify that all replicas have the same data",
		Long: `Compare the checksums of all nodes' data at the same log index. Writes can
continue meanwhile. If a node is too far behind or ahead, the command retries.

Each node reads all its data, which takes minutes for many gigabytes. Without
--timeout, the command waits while the nodes respond. It gives up on a node that
serves no read for 30 s. It retries for that long too, with at least five
attempts. With --timeout, also from 'skiff help settings', the whole comparison
must finish in that time.

A node also "differs" if it has another cluster's data, or if it has diverged:
it stopped itself after applying writes that the others do not have.

The exit code is 5 if nodes differ or do not reach a common index, and 6 if a
node is unreachable.`,
		Example: `  skiff checksum
  skiff checksum --timeout 1m -o jsonl`,
		Args: cobra.NoArgs,
	}

	c := cli.NewClient(e, cmd, 30*time.Second)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		stats, err := c.MemberStats(cmd.Context())
		if err != nil {
			return err
		}

		ctx := cmd.Context()
		if cli.IsExplicit(cmd, "timeout") {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, c.Timeout)
			defer cancel()
		}

		answers, mismatch := compareMembers(ctx, c, stats.ClusterID, stats.Peers)
		if err := printChecksums(e, format, answers); err != nil {
			return err
		}
		return mismatch
	})
	return cmd
}

// compareMembers requests checksums from all peers, and retries until they are for the same log
// index. The first attempt uses index 0, which means each node's current state, and suffices on an
// idle cluster. Later attempts ask for a predicted future index.
func compareMembers(
	ctx context.Context, c *cli.Client, clusterID string, peers []skiff.Member,
) ([]cli.Answer[skiff.Checksum], error) {
	begun := time.Now()
	nodes := make([]string, len(peers))
	for i, p := range peers {
		nodes[i] = p.Address
	}

	leadTime := minLeadTime
	index := uint64(0)
	for attempt := 1; ; attempt++ {
		answers := cli.AskAll(nodes, func(node string) (skiff.Checksum, error) {
			return checksumOf(ctx, c, clusterID, node, index)
		})
		mismatch, final := compareChecksums(answers)
		exhausted := attempt >= minAttempts && time.Since(begun) >= c.Timeout
		if final || exhausted {
			return answers, mismatch
		}

		var err error
		if index, err = predictIndex(ctx, c, nodes, leadTime); err != nil {
			return answers, errors.Join(mismatch, err)
		}
		leadTime = min(2*leadTime, maxLeadTime)
	}
}

// predictIndex estimates the log index that the nodes will have applied after leadTime. It measures
// the write rate for a quarter of that time.
func predictIndex(ctx context.Context, c *cli.Client, nodes []string, leadTime time.Duration) (uint64, error) {
	before, err := newestIndex(ctx, c, nodes)
	if err != nil {
		return 0, err
	}

	start := time.Now()
	if !syncutil.Sleep(ctx, leadTime/4) {
		return 0, context.Cause(ctx)
	}
	after, err := newestIndex(ctx, c, nodes)
	if err != nil {
		return 0, err
	}

	after = max(after, before) // the most advanced node may have missed the second poll
	entriesInLeadTime := float64(after-before) * leadTime.Seconds() / time.Since(start).Seconds()
	return after + 1 + uint64(entriesInLeadTime), nil
}

// newestIndex returns the highest applied index among the nodes that respond. It fails only if none
// of them reports an index.
func newestIndex(ctx context.Context, c *cli.Client, nodes []string) (index uint64, err error) {
	answers := cli.AskAll(nodes, func(node string) (skiff.Stats, error) { return c.NodeStats(ctx, node) })
	for _, a := range answers {
		index = max(index, a.Value.AppliedIndex)
	}
	if index == 0 {
		return 0, cli.Failures(answers)
	}
	return index, nil
}

// errOtherCluster means that a member holds the data of a different cluster.
var errOtherCluster = errors.New("another cluster")

// checksumOf returns one node's checksum at a log index. It returns errOtherCluster if the node's
// data belongs to a cluster other than clusterID.
func checksumOf(
	ctx context.Context, c *cli.Client, clusterID, node string, index uint64,
) (sum skiff.Checksum, err error) {
	// A client retries after a node's I/O error. Without a deadline, a node with a bad sector would
	// read its state again and again.
	options := cli.PinnedOptions()
	options.RetryCount = 2
	options.RetryWait = time.Second
	err = c.Dial(ctx, []string{node}, options, func(db *skiff.DB) error {
		statsCtx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		stats, err := db.NodeStats(statsCtx)
		if err != nil {
			return err
		}
		if clusterID != "" && stats.ClusterID != "" && stats.ClusterID != clusterID {
			return fmt.Errorf("%w: %s has the data of cluster %s, not %s; its log says what to do",
				errOtherCluster, node, stats.ClusterID, clusterID)
		}

		hash := func(ctx context.Context) (err error) {
			sum, err = db.ChecksumAt(ctx, index)
			return err
		}
		return cli.RunProbed(ctx, c.Timeout, hash, func(ctx context.Context) error { return probeRead(ctx, db) })
	})
	return sum, err
}

// probeRead fails if a linearizable read times out. A checksum begins with such a read, so a node
// that responds but has no leader would wait forever. Other errors are left to the checksum itself.
func probeRead(ctx context.Context, db *skiff.DB) error {
	snapshot, err := db.WithContext(ctx).GetSnapshot()
	switch {
	case err == nil:
		snapshot.Release()
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), errors.Is(err, skiff.ErrNoLeader):
		return fmt.Errorf("wait for a checksum: %w", err)
	}
	return nil
}

// compareChecksums compares the nodes' checksums. mismatch is nil if all nodes have answered and
// agree. If final is false, the nodes were at different log indexes, and a retry may succeed.
func compareChecksums(answers []cli.Answer[skiff.Checksum]) (mismatch error, final bool) {
	byIndex := map[uint64]skiff.Checksum{}
	for _, a := range answers {
		if a.Err != nil {
			continue
		}
		other, found := byIndex[a.Value.Index]
		if found && other.Sum != a.Value.Sum {
			return fmt.Errorf("%w: %s and %s differ at index %d",
				cli.ErrUnhealthy, other.Address, a.Address, a.Value.Index), true
		}
		byIndex[a.Value.Index] = a.Value
	}

	if len(byIndex) > 1 {
		return fmt.Errorf("%w: the nodes are at different indices and cannot be compared", cli.ErrUnhealthy), false
	}

	for _, a := range answers {
		if isDifferent(a.Err) {
			return fmt.Errorf("%w: %s differs from the others: %w", cli.ErrUnhealthy, a.Address, a.Err), true
		}
	}
	return cli.Failures(answers), true
}

// isDifferent reports whether err means that a node's data has diverged or belongs to another
// cluster.
func isDifferent(err error) bool {
	return errors.Is(err, skiff.ErrDiverged) || errors.Is(err, errOtherCluster)
}

// ChecksumRow is the result of one node.
type ChecksumRow struct {
	Address string `json:"address"`
	Index   uint64 `json:"index,omitempty"`
	Sum     string `json:"sum,omitempty"`
	Differs bool   `json:"differs,omitempty"` // the node has diverged, or is in another cluster
	Damaged bool   `json:"damaged,omitempty"` // the node cannot read all of its state
	Error   string `json:"error,omitempty"`
}

func printChecksums(e *cli.Env, format string, answers []cli.Answer[skiff.Checksum]) error {
	rows := make([]ChecksumRow, len(answers))
	for i, a := range answers {
		rows[i] = ChecksumRow{Address: a.Address, Index: a.Value.Index, Sum: a.Value.String()}
		if a.Err != nil {
			rows[i] = ChecksumRow{
				Address: a.Address,
				Differs: isDifferent(a.Err),
				Damaged: errors.Is(a.Err, skiff.ErrCorrupt),
				Error:   a.Err.Error(),
			}
		}
	}

	// Truncate the checksums if the terminal is too narrow. A prefix is enough to compare them.
	leftWidth := 0 // of the columns ADDRESS and INDEX
	for _, r := range rows {
		leftWidth = max(leftWidth, len(fmt.Sprintf("%s  %5d  ", r.Address, r.Index)))
	}
	sumWidth := max(terminalWidth(e.Stdout)-leftWidth, 8)

	return cli.PrintRows(e.Stdout, format, rows, "ADDRESS\tINDEX\tSHA-256", func(r ChecksumRow) string {
		if r.Differs {
			return r.Address + "\t-\tdiffers"
		}
		if r.Damaged {
			return r.Address + "\t-\tdamaged"
		}
		if r.Error != "" {
			return r.Address + "\t-\tno answer"
		}
		return fmt.Sprintf("%s\t%d\t%s", r.Address, r.Index, r.Sum[:min(sumWidth, len(r.Sum))])
	})
}
