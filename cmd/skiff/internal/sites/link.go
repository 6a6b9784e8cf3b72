package sites

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/link"
)

func NewLinkCmd(e *cli.Env) *cobra.Command {
	cmd := cli.AsGroup(&cobra.Command{
		Use:   "link",
		Short: "Link clusters for active-active replication",
		Long: `A link is asynchronous active-active replication between clusters. Each cluster
keeps accepting writes during a partition, and they converge afterwards. For
each key the last write wins, unless --resolve says otherwise. Counters and sets
are merged.

A cluster's leader runs its links. Only one of the two clusters needs to add the
other as a partner. In a group, the leader runs them only with
'skiff serve --trusted-group'.`,
		Example: `  skiff link plan 10.1.0.1:9490
  skiff link add paris 10.1.0.1:9490
  skiff link status`,
	})
	cmd.AddCommand(newLinkAddCmd(e), newLinkStatusCmd(e), newLinkPlanCmd(e), newLinkPauseCmd(e), newLinkResumeCmd(e),
		newLinkSyncCmd(e), newLinkRemoveCmd(e), newLinkConflictsCmd(e), newLinkRefusedCmd(e), newLinkRenewCmd(e))
	return cmd
}

// remoteTLS holds the TLS flags for connections to another cluster.
type remoteTLS struct {
	skiff.TLS
	prefix string // common prefix of the flag names
}

// addRemoteTLSFlags adds the TLS flags for connections to a link's partner or a mirror's source.
// Their names start with prefix, as in --partner-ca. cluster is the word for that cluster in the
// help.
func addRemoteTLSFlags(flags *pflag.FlagSet, prefix, cluster string) *remoteTLS {
	o := &remoteTLS{prefix: "--" + prefix}
	flags.StringVar(&o.CAFile, prefix+"-ca", "", "`file` with the CA certificate of the "+cluster)
	flags.StringVar(&o.CertFile, prefix+"-cert", "",
		"client certificate `file` for the "+cluster+" (default: the usual certificate)")
	flags.StringVar(&o.KeyFile, prefix+"-key", "", "private key `file` for that certificate")
	flags.StringVar(&o.MemberName, prefix+"-member-name", "",
		"`name` in the certificate of every member of the "+cluster+" (default: the member's host)")
	return o
}

// options validates the flags, and returns the TLS settings, or nil if no flag is set. A client
// with an access token needs no certificate.
func (o *remoteTLS) options(hasToken bool) (*skiff.TLS, error) {
	switch {
	case o.TLS == skiff.TLS{}:
		return nil, nil
	case o.CAFile != "" && hasToken && o.CertFile == "" && o.KeyFile == "": // valid
	case o.CAFile == "" || o.CertFile == "" || o.KeyFile == "":
		return nil, cli.Usagef("%s-ca, %[1]s-cert and %[1]s-key belong together", o.prefix)
	}
	return &o.TLS, nil
}

func newLinkAddCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add NAME ADDRESS...",
		Short: "Add or update a partner cluster",
		Long: `Add another cluster as a partner, given the addresses of some of its nodes.
Replication starts within seconds. If linking would overwrite or delete a
key, the link waits for --accept; 'skiff link plan' shows what it would do.

To update a partner, add it again. Omitted flags keep their values, except
--accept.

If the partner uses TLS, create a client certificate there, grant its role, and
copy it to all nodes of this cluster. See --partner-cert.`,
		Example: `  skiff link add paris 10.1.0.1:9490 10.1.0.2:9490 --prefix stock/ --resolve counters`,
		Args:    cobra.MinimumNArgs(2),
	}

	prefixFlags := addSourcePrefix(cmd, cli.NewKeyParser(cmd))
	resolverNames := slices.DeleteFunc(slices.Sorted(maps.Keys(link.Resolvers)), func(n string) bool { return n == "" })
	resolve := cli.Choice{Words: resolverNames}
	cmd.Flags().Var(&resolve, "resolve", "conflict resolution: which value to keep (default latest)")
	accept := cmd.Flags().Bool("accept", false, "start even if that overwrites or deletes keys")
	tlsFlags := addRemoteTLSFlags(cmd.Flags(), "partner", "partner")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		nodes, err := canonicalNodes(args[1:])
		if err != nil {
			return err
		}
		if len(nodes) == 0 {
			return cli.Usagef("no node of %s is named", args[0])
		}
		tlsOptions, err := tlsFlags.options(false)
		if err != nil {
			return err
		}
		prefix, err := prefixFlags.parse()
		if err != nil {
			return err
		}

		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			p := link.Partner{Name: args[0]}
			if before, err := partnerNamed(ctx, db, p.Name); err == nil {
				p = before
			} else if !errors.Is(err, link.ErrNoPartner) {
				return err
			}

			p.Nodes = nodes
			p.Accept = *accept
			p.TLS = cmp.Or(tlsOptions, p.TLS)
			if prefix != nil {
				p.Prefix = prefix
			}
			if cmd.Flags().Changed("resolve") {
				p.Resolve = resolve.Value
			}

			if p.TLS == nil { // the leader then uses its own TLS settings, and has TLS if this command has
				if err := cli.CheckMDNS(e, cmd, p.Nodes); err != nil {
					return err
				}
			}
			return link.SetPartner(ctx, db, p)
		})
	}
	return cmd
}

// partnerNamed returns the stored configuration of the link with the named partner cluster, or
// link.ErrNoPartner.
func partnerNamed(ctx context.Context, db *skiff.DB, name string) (link.Partner, error) {
	p, err := statusNamed(ctx, db, name)
	return p.Partner, err
}

// statusNamed is partnerNamed with the link's status.
func statusNamed(ctx context.Context, db *skiff.DB, name string) (link.PartnerStatus, error) {
	partners, err := link.Partners(ctx, db)
	if err != nil {
		return link.PartnerStatus{}, err
	}
	i := slices.IndexFunc(partners, func(p link.PartnerStatus) bool { return p.Name == name })
	if i < 0 {
		return link.PartnerStatus{}, fmt.Errorf("%w: %s", link.ErrNoPartner, name)
	}
	return partners[i], nil
}

func newLinkStatusCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "status",
		Aliases: []string{"list"},
		Short:   "List partners and their replication lag",
		Long: `List partners and their replication lag. SENT is the lag from this cluster to
the partner, and RECEIVED the lag from the partner to this cluster. A second or
two is normal. CONFLICTS counts conflicts since the link started running. STATE
names a key that is refused, or that is written too often to be merged.

A link that another cluster added is listed on that cluster.`,
		Example: `  skiff link status -o jsonl`,
		Args:    cobra.NoArgs,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			partners, err := link.Partners(ctx, db)
			if err != nil {
				return err
			}

			rows := make([]LinkRow, len(partners))
			for i, p := range partners {
				rows[i] = linkRowOf(p)
			}
			return cli.PrintRows(e.Stdout, format, rows, "NAME\tPREFIX\tRESOLVE\tSENT\tRECEIVED\tCONFLICTS\tNODES\tSTATE",
				func(r LinkRow) string {
					return fmt.Sprintf("%s\t%q\t%s\t%s\t%s\t%d\t%s\t%s",
						r.Name, contentOf(r.Prefix, r.PrefixB64), r.Resolve, formatSeconds(r.Sent),
						formatSeconds(r.Received), r.Conflicts, strings.Join(r.Nodes, ","), r.State)
				})
		})
	})
	return cmd
}

// maxClockSkew is the clock difference between two clusters above which "link status" reports it.
const maxClockSkew = 3 * time.Second

// LinkRow is a line of "link status".
type LinkRow struct {
	Name      string   `json:"name"`
	Prefix    *string  `json:"prefix,omitempty"`
	PrefixB64 []byte   `json:"prefix_b64,omitempty"` // replaces a Prefix that is not UTF-8
	Resolve   string   `json:"resolve"`
	Nodes     []string `json:"nodes"`
	Sent      *float64 `json:"sent"`      // lag to the partner in seconds, nil if not known
	Received  *float64 `json:"received"`  // lag from the partner in seconds, nil if not known
	Conflicts int64    `json:"conflicts"` // since the link started running
	Refused   int64    `json:"refused"`   // number of refused keys
	Waiting   int64    `json:"waiting"`   // keys written too often to be merged, in both directions
	State     string   `json:"state"`
}

// linkRowOf converts the status of a link to a row of "link status". State names the most serious
// problem. In p.Status, A is the direction from this cluster to the partner, and B is the reverse.
func linkRowOf(p link.PartnerStatus) LinkRow {
	r := LinkRow{
		Name:      p.Name,
		Resolve:   cmp.Or(p.Resolve, "latest"),
		Nodes:     p.Nodes,
		Conflicts: p.Status.Conflicts,
		Refused:   p.Status.Refused,
		State:     "running",
	}
	r.Prefix, r.PrefixB64 = textOrBinary(p.Prefix)

	lagSeconds := func(direction link.Progress) *float64 {
		if direction.Current.IsZero() { // the lag is not known yet
			return nil
		}
		s := p.Delay(direction).Seconds()
		return &s
	}
	r.Sent = lagSeconds(p.Status.A)
	r.Received = lagSeconds(p.Status.B)
	r.Waiting = p.Status.A.Waiting + p.Status.B.Waiting

	reason := strings.Join(cli.Messages(errors.New(p.Error)), "; ")
	switch {
	case p.PauseReason != "":
		r.State = "paused: " + p.PauseReason
	case p.Paused:
		r.State = "paused"
	case p.Error != "" && p.Compare: // the link cannot resume where it left off
		r.State = "will compare all keys: " + reason
	case p.Error != "":
		r.State = reason
	case !p.Running():
		r.State = "not running"
	case p.Status.A.Hot != nil: // a key is written too often to be merged
		r.State = hotKeyState(r.Waiting, p.Status.A.Hot, "sent")
	case p.Status.B.Hot != nil:
		r.State = hotKeyState(r.Waiting, p.Status.B.Hot, "received")
	case r.Refused > 0 && p.Status.Refusal != nil:
		refusal := *p.Status.Refusal
		r.State = fmt.Sprintf("running, but keys are refused: %d, such as %.100q %s: %s",
			r.Refused, refusal.Key, sideOf(refusal), refusal.Reason)
	case p.Status.Clocks.Abs() > maxClockSkew:
		r.State = fmt.Sprintf("running, but the clocks differ by %v", p.Status.Clocks.Abs().Round(time.Second))
	}
	return r
}

// hotKeyState returns the state of a link in which count keys are written too often to be merged.
// hot is one of them, and direction is "sent" or "received".
func hotKeyState(count int64, hot *link.HotKey, direction string) string {
	return fmt.Sprintf("running, but hot keys wait for a pause in their writes: %d, such as %.100q, which cannot be %s",
		count, hot.Key, direction)
}

// formatSeconds formats seconds as a duration, or as "-" if seconds is nil.
func formatSeconds(seconds *float64) string {
	if seconds == nil {
		return "-"
	}
	return time.Duration(*seconds * float64(time.Second)).Round(time.Second).String()
}

// withPartner runs do with connections to this cluster (db) and to the linked cluster with the
// given name (remote). It first checks that both have a quorum.
func withPartner(
	ctx context.Context, c *cli.Client, name string, do func(db, remote *skiff.DB, p link.Partner) error,
) error {
	return c.Session(ctx, func(db *skiff.DB) error {
		if err := checkQuorum(db); err != nil {
			return err
		}
		p, err := partnerNamed(ctx, db, name)
		if err != nil {
			return err
		}
		return withRemote(ctx, c, p.TLS, p.Nodes, func(remote *skiff.DB) error { return do(db, remote, p) })
	})
}

// withRemote connects to another cluster, checks that it has a quorum, and runs do. o is the TLS
// settings for that cluster; nil means those of c.
func withRemote(
	ctx context.Context, c *cli.Client, o *skiff.TLS, nodes []string, do func(remote *skiff.DB) error,
) error {
	err := c.WithTLS(o).Dial(ctx, nodes, skiff.DialOptions{}, func(remote *skiff.DB) error {
		if err := checkQuorum(remote); err != nil {
			return err
		}
		return do(remote)
	})
	if o == nil {
		err = cli.WithOtherCertificate(err, "--partner-cert")
	}
	return err
}

// checkQuorum returns an error if a cluster has no quorum within the request timeout. Link
// operations have no timeout, and would otherwise hang silently.
func checkQuorum(db *skiff.DB) error {
	s, err := db.GetSnapshot()
	if err == nil {
		s.Release()
	}
	return err
}

func newLinkPlanCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "plan ADDRESS...",
		Short: "Dry run: print what linking a cluster would do",
		Long: `Dry run: print what a first link with another cluster would do, without changing
anything. Keys that exist in only one cluster would be copied. Where values
differ, the later write would win.

A cluster remembers the keys of earlier links. If it has deleted such a key,
linking deletes it in the other cluster too, unless it was written there later.
A warning gives an upper bound of those deletions, for keys that were linked. It
needs the admin permission in both clusters, and leaves out keys that a program
has linked in groups.

The last lines list what either cluster would refuse, such as keys that a mirror
owns and values that are too large. The link would skip those.`,
		Example: `  skiff link plan 10.1.0.1:9490 --prefix stock/`,
		Args:    cobra.MinimumNArgs(1),
	}

	prefixFlags := addSourcePrefix(cmd, cli.NewKeyParser(cmd))
	tlsFlags := addRemoteTLSFlags(cmd.Flags(), "partner", "partner")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if slices.Contains(args, "") {
			return cli.Usagef("ADDRESS is empty")
		}
		tlsOptions, err := tlsFlags.options(false)
		if err != nil {
			return err
		}
		prefix, err := prefixFlags.parse()
		if err != nil {
			return err
		}

		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			if err := checkQuorum(db); err != nil {
				return err
			}
			return withRemote(cmd.Context(), c, tlsOptions, args, func(remote *skiff.DB) error {
				p, err := link.Compare(cmd.Context(), db, remote, prefix)
				if err != nil {
					return err
				}
				return printPlan(e, p)
			})
		})
	}
	return cmd
}

// printPlan prints the result of "link plan", and warns of the keys that linking can delete.
func printPlan(e *cli.Env, p *link.Plan) error {
	out := bufio.NewWriter(e.Stdout)
	fmt.Fprintf(out, "only here: %d keys\nonly there: %d keys\nsame value: %d keys\nother values: %d keys\n",
		p.OnlyA, p.OnlyB, p.Same, p.Different)
	for _, k := range p.Examples {
		fmt.Fprintf(out, "  %q\n", k)
	}
	for _, r := range p.Refusals {
		fmt.Fprintf(out, "refused %s: %q\n  %s\n", sideOf(r), r.Key, cli.ForTerminal(e.Stdout, r.Reason))
	}
	err := out.Flush()

	const warning = "warning: linking can delete %d of the keys that are only %s, because they were deleted %s\n"
	if p.DeleteA > 0 {
		fmt.Fprintf(e.Stderr, warning, p.DeleteA, "here", "there")
	}
	if p.DeleteB > 0 {
		fmt.Fprintf(e.Stderr, warning, p.DeleteB, "there", "here")
	}
	return err
}

func newLinkPauseCmd(e *cli.Env) *cobra.Command {
	return newLinkSetPausedCmd(e, true, &cobra.Command{
		Use:   "pause NAME",
		Short: "Pause a link",
		Long: `Pause the link with a partner until 'skiff link resume'. It stops within a
second or two.

If the cluster has paused the link by itself, this only ends the alert.`,
		Example: `  skiff link pause paris`,
	})
}

func newLinkResumeCmd(e *cli.Env) *cobra.Command {
	return newLinkSetPausedCmd(e, false, &cobra.Command{
		Use:   "resume NAME",
		Short: "Resume a paused link",
		Long: `Resume a paused link. It catches up on all writes that both clusters accepted
meanwhile.

A cluster pauses its links by itself if it was restored, recovered, relocated,
rolled back or copied. Do not resume them in a copy whose original still runs:
its writes and deletions would reach the partner, and through it the original.`,
		Example: `  skiff link resume paris`,
	})
}

// newLinkSetPausedCmd completes cmd as "link pause" or, if paused is false, as "link resume".
func newLinkSetPausedCmd(e *cli.Env, paused bool, cmd *cobra.Command) *cobra.Command {
	cmd.Args = cobra.ExactArgs(1)
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			p, err := partnerNamed(ctx, db, args[0])
			if err != nil {
				return err
			}

			// Storing an unchanged partner would count as adding it again, which admits a stranger.
			if p.Paused == paused && (p.PauseReason == "" || p.PauseAcknowledged) {
				return nil
			}

			p.Paused = paused
			p.PauseAcknowledged = paused && p.PauseReason != ""
			return link.SetPartner(ctx, db, p) // only a resume clears the reason
		})
	}
	return cmd
}

func newLinkSyncCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sync NAME",
		Short: "Catch up with a partner in both directions",
		Long: `Catch up with a partner. When the command exits, each cluster has all writes
that the other had when it started. It waits for keys that are written too often
to be merged; 'skiff link status' names them.

The command itself connects to the addresses that an admin of this cluster has
stored. It uses your credentials, or the files that the link names.`,
		Example: `  skiff link sync paris`,
		Args:    cobra.ExactArgs(1),
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return withPartner(cmd.Context(), c, args[0], func(db, remote *skiff.DB, p link.Partner) error {
			return link.SyncPartner(cmd.Context(), db, remote, p)
		})
	}
	return cmd
}

func newLinkConflictsCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "conflicts",
		Short: "Print the values that lost a conflict",
		Long: `Print the values that lost a conflict in this cluster, oldest first: the key,
the losing value, and when the losing and the winning value were written. To
restore a value, write it again, with --ttl if it expires. In JSON, "lost" is
null for a deletion, and binary data is in "key_b64" and "lost_b64".

A deletion is "inferred" if a cluster lacked a key that it had received. That
is normal after a long outage. After a rollback, restore those values.`,
		Example: `  skiff link conflicts --follow`,
		Args:    cobra.NoArgs,
	}

	follow := cmd.Flags().Bool("follow", false, "keep printing new conflicts until interrupted")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = cli.Formats{"table", "jsonl"}.Run(func(cmd *cobra.Command, _ []string, format string) error {
		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			for lost, err := range link.Conflicts(cmd.Context(), db, *follow) {
				if *follow && errors.Is(err, context.Canceled) {
					return nil
				}
				if err == nil {
					err = printLost(e.Stdout, format, lost)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	})
	return cmd
}

func newLinkRefusedCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "refused",
		Short: "List the keys that could not be replicated",
		Long: `List the keys that one of two linked clusters refuses to accept from the other,
oldest first. The refusing cluster is "here", or "there" for the partner. A key
is refused if a mirror owns it, if it is too large, or if a permission is
missing. Refused keys are retried every minute; all other keys keep replicating.`,
		Example: `  skiff link refused -o jsonl`,
		Args:    cobra.NoArgs,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			refusals, err := link.Refusals(ctx, db)
			if err != nil {
				return err
			}
			partners, err := link.Partners(ctx, db)
			if err != nil {
				return err
			}

			nameBySite := map[string]string{}
			for _, p := range partners {
				nameBySite[p.Status.B.Site] = p.Name // B is the partner's side
			}

			rows := make([]RefusedRow, len(refusals))
			for i, r := range refusals {
				rows[i] = RefusedRow{
					Partner: cmp.Or(nameBySite[r.Site], r.Site),
					Group:   r.Group,
					Refused: sideOf(r),
					Since:   r.Since,
					Reason:  r.Reason,
				}
				rows[i].Key, rows[i].KeyB64 = textOrBinary(r.Key)
			}
			return cli.PrintRows(e.Stdout, format, rows, "PARTNER\tKEY\tREFUSED\tSINCE\tREASON",
				func(r RefusedRow) string {
					return fmt.Sprintf("%s\t%q\t%s\t%s\t%s",
						r.Partner, contentOf(r.Key, r.KeyB64), r.Refused, r.Since.Format(time.DateTime), r.Reason)
				})
		})
	})
	return cmd
}

// RefusedRow is a line of "link refused".
type RefusedRow struct {
	Partner string    `json:"partner"` // its name, or its site ID if it has no name here
	Key     *string   `json:"key,omitempty"`
	KeyB64  []byte    `json:"key_b64,omitempty"` // replaces a Key that is not UTF-8
	Group   bool      `json:"group"`             // Key is the prefix of a group of keys
	Refused string    `json:"refused"`           // "here", or "there" if the partner refuses the key
	Since   time.Time `json:"since"`
	Reason  string    `json:"reason"`
}

// sideOf returns which of two linked clusters refuses a key: "there" is the partner.
func sideOf(r link.Refusal) string {
	if r.There {
		return "there"
	}
	return "here"
}

// LostRow is a line of "link conflicts". A key or value that is not UTF-8 is in its _b64 field.
type LostRow struct {
	Key     *string   `json:"key,omitempty"`
	KeyB64  []byte    `json:"key_b64,omitempty"`
	Lost    **string  `json:"lost,omitempty"` // null for a deletion, so it is absent beside lost_b64
	LostB64 []byte    `json:"lost_b64,omitempty"`
	Written time.Time `json:"written"` // write time of the losing value
	Kept    time.Time `json:"kept"`    // write time of the winning value

	Expires  string `json:"expires,omitempty"`  // of the losing value, unless it was permanent
	Inferred bool   `json:"inferred,omitempty"` // see link.Lost
}

func lostRowOf(l link.Lost) LostRow {
	row := LostRow{Written: l.Lost.Time, Kept: l.Kept.Time, Inferred: l.Inferred}
	row.Key, row.KeyB64 = textOrBinary(l.Key)
	if l.Expiry != skiff.ExpiryNone {
		row.Expires = l.Expiry.String()
	}

	var lost *string
	if !l.Lost.Deleted {
		lost, row.LostB64 = textOrBinary(l.Lost.Value)
	}
	if row.LostB64 == nil {
		row.Lost = &lost
	}
	return row
}

// printLost prints one conflict: the value that lost, and when both values were written.
func printLost(w io.Writer, format string, l link.Lost) error {
	row := lostRowOf(l)
	if format == "jsonl" {
		return cli.PrintJSON(w, row)
	}

	kept := "a value"
	if l.Inferred {
		kept = "an inferred deletion"
	} else if l.Kept.Deleted {
		kept = "a deletion"
	}
	var expires string
	if row.Expires != "" {
		expires = "\texpires: " + row.Expires
	}

	// Truncate long values only on a terminal.
	maxBytes := -1
	if cli.IsTerminal(w) {
		maxBytes = 100
	}
	_, err := fmt.Fprintf(w, "%q\tlost %s of %s\tkept %s of %s%s\n",
		l.Key, describeVersion(l.Lost, maxBytes), row.Written.Format(time.DateTime),
		kept, row.Kept.Format(time.DateTime), expires)
	return err
}

// describeVersion formats a value or a deletion. It truncates the value to maxBytes; -1 means no
// limit.
func describeVersion(v link.Version, maxBytes int) string {
	switch {
	case v.Deleted:
		return "a deletion"
	case maxBytes >= 0 && len(v.Value) > maxBytes:
		return fmt.Sprintf("%q...", v.Value[:maxBytes])
	}
	return fmt.Sprintf("%q", v.Value)
}

func newLinkRenewCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "renew",
		Short: "Tell links that this cluster was restored from a copy",
		Long: `Tell links that this cluster already runs from an older copy of its data. Missing
keys are then copied back from the partners instead of being deleted there. Run
it at once: it does not undo what a link has done since the start.

It is safer to start from such a copy with 'skiff recover', which needs no renew.`,
		Example: `  skiff link renew`,
		Args:    cobra.NoArgs,
	}
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return c.Request(cmd.Context(), link.Renew) }
	return cmd
}
