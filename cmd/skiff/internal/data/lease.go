package data

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

const sharedLeasesHelp = `Unrelated keys with a TTL share leases, which cannot be revoked. To delete such
a key, use 'skiff del KEY'. A lease from Skiff 0.19.0 or earlier may be shared
without being marked, and revoking it deletes all its keys.`

func NewLeaseCmd(e *cli.Env) *cobra.Command {
	cmd := cli.AsGroup(&cobra.Command{
		Use:   "lease",
		Short: "List and revoke leases",
		Long: `A key that is attached to a lease is deleted when the lease expires or is
revoked. Leases come from 'skiff put --ttl', from 'skiff lock', and from
programs that keep a lease alive.

` + sharedLeasesHelp,
		Example: `  skiff lease list`,
	})
	cmd.AddCommand(newLeaseListCmd(e), newLeaseRevokeCmd(e))
	return cmd
}

func newLeaseListCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List leases with their remaining TTL and first key",
		Long: `List all leases with their remaining TTL and first key. Requires the admin
permission. "(and more)", or "more_keys" in JSON, marks a lease with more keys.
"(shared)", or "shared" in JSON, marks a lease that exists only for TTLs.

` + sharedLeasesHelp,
		Example: `  skiff lease list
  skiff lease list -o jsonl`,
		Args: cobra.NoArgs,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		leases := []skiff.LeaseStatus{}
		err := c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			for l, err := range db.Leases().All(ctx) {
				if err != nil {
					return err
				}
				leases = append(leases, l)
			}
			return nil
		})
		if err != nil {
			return err
		}

		return cli.PrintRows(e.Stdout, format, leases, "LEASE\tTTL\tLEFT\tFIRST KEY", func(l skiff.LeaseStatus) string {
			if l.MoreKeys {
				l.Key += " (and more)"
			}
			if l.Shared {
				l.Key = strings.TrimSpace(l.Key + " (shared)")
			}
			return fmt.Sprintf("%d\t%v\t%v\t%s", l.ID, l.TTL, l.Left.Round(time.Second), l.Key)
		})
	})
	return cmd
}

func newLeaseRevokeCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke LEASE...",
		Short: "Revoke leases and delete their keys",
		Long: `Revoke leases by ID, and delete all their keys. A process that keeps a lease
alive notices within a third of the TTL. Until then, it may act as if it still
held the lock or role that the keys represent.

` + sharedLeasesHelp,
		Example: `  skiff lease revoke 4817263549102837`,
		Args:    cobra.MinimumNArgs(1),
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ids := make([]uint64, len(args))
		for i, arg := range args {
			id, err := strconv.ParseUint(arg, 10, 64)
			if err != nil {
				return cli.Usagef("%q is not the number of a lease", arg)
			}
			ids[i] = id
		}

		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			for _, id := range ids {
				if err := db.Leases().Revoke(ctx, id); err != nil {
					return fmt.Errorf("lease %d: %w", id, err)
				}
			}
			return nil
		})
	}
	return cli.NotFoundMeansAbsent(cmd)
}
