package sites

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/mirror"
)

// onTarget adds the client flags to cmd, and makes it run do with a connection to the mirror's
// target cluster, which --node or --to names. It returns cmd.
func onTarget(
	e *cli.Env, cmd *cobra.Command, do func(ctx context.Context, db *skiff.DB, args []string) error,
) *cobra.Command {
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	var to []string
	cli.AddList(cmd.Flags(), &to, "to", "", "alias for --node")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("to") {
			if err := cli.RefuseFlags(cmd, "--to", "node"); err != nil {
				return err
			}
			c.Nodes = to
		}
		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error { return do(ctx, db, args) })
	}
	return cmd
}

// mirrorNamed returns the mirror that "mirror add" has stored under name, and whether it exists. If
// it does not, the result has only its name set.
func mirrorNamed(ctx context.Context, db *skiff.DB, name string) (mirror.Stored, bool, error) {
	all, err := mirror.List(ctx, db)
	i := slices.IndexFunc(all, func(m mirror.Stored) bool { return m.Name == name })
	if err != nil || i < 0 {
		return mirror.Stored{Name: name}, false, err
	}
	return all[i], true, nil
}

// canonicalNodes returns node addresses in canonical form. Discovery sources, such as
// dns:HOST:PORT, are validated, and returned unchanged.
func canonicalNodes(nodes []string) ([]string, error) {
	var all []string
	for _, a := range address.Split(strings.Join(nodes, "\n")) {
		if address.IsSource(a) {
			if _, err := discover.From(a); err != nil {
				return nil, cli.Usagef("%w", err)
			}
			all = append(all, a)
			continue
		}

		canonical, err := address.Canonical(a)
		if err != nil {
			return nil, cli.Usagef("%w", err)
		}
		all = append(all, canonical)
	}
	return all, nil
}

func newMirrorAddCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add or update a mirror that the target cluster runs itself",
		Long: `Store a mirror in the target cluster. The target's leader runs it, so there is
no process to supervise. It starts within seconds; 'skiff mirror status' shows
its state. In a group, it runs only with 'skiff serve --trusted-group'.

The leader connects to the source with its own certificate. If the source uses
another CA or secret, create a client certificate there, grant its role, and
copy it to the same path on all nodes of the target. See --from-cert.

To update a mirror, add it again. Omitted flags keep their values, except
--merge and --replace, which apply to the next comparison only. A new --prefix
needs its --into.`,
		Example: `  skiff mirror add berlin --from 10.0.0.1:9490 --prefix sales/ --into berlin/sales/ --node 10.9.0.1:9490`,
		Args:    cobra.ExactArgs(1),
	}

	flags := cmd.Flags()
	var from []string
	cli.AddList(flags, &from, "from", "", "node `addresses` of the source cluster")
	tlsFlags := addRemoteTLSFlags(flags, "from", "source")
	keys := cli.NewKeyParser(cmd)
	selection := addSelectionFlags(cmd, keys)
	intoFlags := addTargetPrefix(cmd, keys)
	rate := flags.Int64("rate", 0, "rate limit in `bytes` per second (0: no limit)")

	return onTarget(e, cmd, func(ctx context.Context, db *skiff.DB, args []string) error {
		nodes, err := canonicalNodes(from)
		if err != nil {
			return err
		}
		tlsOptions, err := tlsFlags.options(false)
		if err != nil {
			return err
		}
		into, err := intoFlags.parse()
		if err != nil {
			return err
		}

		m, exists, err := mirrorNamed(ctx, db, args[0])
		if err != nil {
			return err
		}
		m.TLS = cmp.Or(tlsOptions, m.TLS)
		if len(nodes) > 0 {
			m.Nodes = nodes
		} else if !exists {
			return cli.Usagef("no source is named for %s: use --from", args[0])
		}

		o := mirror.Options{Prefix: m.Prefix, Exclude: m.Exclude}
		if err := selection.apply(&o); err != nil {
			return err
		}
		if exists && !bytes.Equal(o.Prefix, m.Prefix) && into == nil {
			ways := intoFlags.flagFor(o.Prefix) + " keeps the keys' names"
			if !bytes.Equal(o.Prefix, m.Into) {
				ways += ", and " + intoFlags.flagFor(m.Into) + " copies them there"
			}
			return cli.Usagef("a new --prefix needs its --into: mirror %s writes to %q; %s", m.Name, m.Into, ways)
		}
		m.Prefix = o.Prefix
		m.Exclude = o.Exclude
		m.OnDifference = o.OnDifference
		// A mirror whose keys have changed cannot resume: it must first compare source and target.
		m.Compare = flags.Changed("prefix") || flags.Changed("all-keys") || flags.Changed("exclude")

		if into != nil {
			m.Into = into
		}
		if flags.Changed("rate") {
			m.Rate = *rate
		}

		if m.TLS == nil { // the leader then uses its own TLS settings, and has TLS if this command has
			if err := cli.CheckMDNS(e, cmd, m.Nodes); err != nil {
				return err
			}
		}
		return mirror.Add(ctx, db, m)
	})
}

func newMirrorRemoveCmd(e *cli.Env) *cobra.Command {
	return onTarget(e, &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a stored mirror",
		Long: `Remove a stored mirror. Its replica is kept, and stays read-only until
'skiff mirror promote'.`,
		Example: `  skiff mirror remove berlin --node 10.9.0.1:9490`,
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, db *skiff.DB, args []string) error { return mirror.Remove(ctx, db, args[0]) })
}

func newMirrorPauseCmd(e *cli.Env) *cobra.Command {
	return newMirrorSetPausedCmd(e, true, &cobra.Command{
		Use:   "pause NAME",
		Short: "Pause a stored mirror",
		Long: `Pause a stored mirror until 'skiff mirror resume'. It stops within a second or
two.`,
		Example: `  skiff mirror pause berlin --node 10.9.0.1:9490`,
	})
}

func newMirrorResumeCmd(e *cli.Env) *cobra.Command {
	return newMirrorSetPausedCmd(e, false, &cobra.Command{
		Use:   "resume NAME",
		Short: "Resume a paused mirror",
		Long: `Resume a paused mirror. It catches up on all writes that the source accepted
meanwhile.`,
		Example: `  skiff mirror resume berlin --node 10.9.0.1:9490`,
	})
}

// newMirrorSetPausedCmd completes cmd as "mirror pause" or, if paused is false, as "mirror resume".
func newMirrorSetPausedCmd(e *cli.Env, paused bool, cmd *cobra.Command) *cobra.Command {
	cmd.Args = cobra.ExactArgs(1)
	return onTarget(e, cmd, func(ctx context.Context, db *skiff.DB, args []string) error {
		m, exists, err := mirrorNamed(ctx, db, args[0])
		if err == nil && !exists {
			err = fmt.Errorf("%w: %s", mirror.ErrNoMirror, args[0])
		}
		if err != nil || m.Paused == paused {
			return err
		}
		m.Paused = paused
		return mirror.Add(ctx, db, m)
	})
}
