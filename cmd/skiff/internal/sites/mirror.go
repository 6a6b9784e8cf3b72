package sites

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/mirror"
)

// mirrorEndpoints connects a command to the source and the target of a mirror (an asynchronous
// replica). The source is a cluster. The target is a cluster or a goleveldb directory.
type mirrorEndpoints struct {
	from, to *cli.Client // source and target cluster
	fromTLS  *remoteTLS
	node     []string // --node: the target, unless --to or --to-dir is given
	dir      string   // directory of a goleveldb target
	keys     *cli.KeyParser
	into     *targetPrefix

	stderr io.Writer
	toFlag *pflag.Flag // to tell whether --node counts
}

// addTargetFlags adds the flags that identify a mirror by its target.
func addTargetFlags(e *cli.Env, cmd *cobra.Command) *mirrorEndpoints {
	flags := cmd.Flags()
	m := &mirrorEndpoints{from: cli.BareClient(e, cmd), to: cli.BareClient(e, cmd), stderr: e.Stderr}
	cli.AddList(flags, &m.to.Nodes, "to", "", "node `addresses` of the target cluster")
	flags.StringVar(&m.dir, "to-dir", "", "use a plain goleveldb in this `directory` as the target")
	m.keys = cli.NewKeyParser(cmd)
	m.into = addTargetPrefix(cmd, m.keys)
	m.toFlag = flags.Lookup("to")
	flags.StringVar(&m.to.TokenFile, "to-token-file", "", "`file` with an access token for the target")
	flags.DurationVar(&m.to.Timeout, "timeout", cli.RequestTimeout,
		"timeout of the connection, and of status and promote")
	cli.AddTLSFlags(flags, &m.to.TLS)
	return m
}

// addNodeFlag adds --node as an alias for --to, so that the target can also come from SKIFF_NODES
// or the config file.
func (m *mirrorEndpoints) addNodeFlag(cmd *cobra.Command) {
	cli.AddList(cmd.Flags(), &m.node, "node", "n", "alias for --to; also SKIFF_NODES")
	cmd.MarkFlagsMutuallyExclusive("node", "to")
	cmd.MarkFlagsMutuallyExclusive("node", "to-dir")
}

// addSourceFlags adds --from, and the flags for the source's access token and TLS settings.
func (m *mirrorEndpoints) addSourceFlags(flags *pflag.FlagSet) {
	cli.AddList(flags, &m.from.Nodes, "from", "", "node `addresses` of the source cluster")
	flags.StringVar(&m.from.TokenFile, "from-token-file", "", "`file` with an access token for the source")
	m.fromTLS = addRemoteTLSFlags(flags, "from", "source")
}

// withSource connects to the source cluster, and runs do. The connection uses the target's timeout,
// and also its TLS settings unless --from-ca is given.
func (m *mirrorEndpoints) withSource(ctx context.Context, do func(*skiff.DB) error) error {
	if len(m.from.Nodes) == 0 {
		return cli.Usagef("no source is named: use --from")
	}

	tokenFile := m.from.TokenFile
	tlsOptions, err := m.fromTLS.options(tokenFile != "")
	if err != nil {
		return err
	}

	m.from.Timeout = m.to.Timeout
	m.from.TLS = m.to.TLS
	from := m.from.WithTLS(tlsOptions)
	from.TokenFile = tokenFile // WithTLS drops the token
	// A mirror does not start if the source's limits exceed the target's. With the defaults, a
	// source with raised limits can be mirrored until a write is in fact too large.
	from.UseDefaultLimits()

	connected := false
	err = from.Session(ctx, func(db *skiff.DB) error { connected = true; return do(db) })
	// Suggest --from-cert only for an error of this connection. An error of do may be the target's.
	if tlsOptions == nil && !connected {
		err = cli.WithOtherCertificate(err, "--from-cert")
	}
	return err
}

// withTarget connects to the target cluster or opens the goleveldb in --to-dir, and runs do. create
// allows a directory that is missing or empty.
func (m *mirrorEndpoints) withTarget(ctx context.Context, create bool, do func(mirror.Target) error) error {
	if m.dir == "" && !m.toFlag.Changed {
		m.to.Nodes = m.node
	}
	switch {
	case (m.dir == "") == (len(m.to.Nodes) == 0): // both or neither
		return cli.Usagef("name one target: --to or --to-dir")
	case m.dir == "":
		return m.to.Session(ctx, func(db *skiff.DB) error { return do(mirror.Cluster(db)) })
	}

	if err := checkDir(m.dir, create); err != nil {
		return err
	}

	files, err := storage.DirFiles(m.dir) // private to their owner, like those of a node
	if err != nil {
		return fmt.Errorf("open %s: %w", m.dir, err)
	}
	if err := m.checkJournal(files, create); err != nil {
		return errors.Join(err, files.Close())
	}
	db, err := storage.OpenLocal(files, nil)
	if err != nil {
		return errors.Join(fmt.Errorf("open %s: %w", m.dir, err), files.Close())
	}

	defer datadir.KeepOwner(m.dir) // under sudo, give new files to the directory's owner
	return errors.Join(do(mirror.LevelDB(db)), db.Close(), files.Close())
}

// checkJournal returns an error if the directory has lost its journal, and so holds an older copy.
// Opening the database would erase that evidence. Only a run of the mirror may do so, since it copies
// the lost writes again.
func (m *mirrorEndpoints) checkJournal(files storage.Files, isRun bool) error {
	err := storage.CheckJournal(files, m.dir)
	switch {
	case !errors.Is(err, storage.ErrNoJournal):
		return err
	case isRun:
		fmt.Fprintf(m.stderr, "%s has lost its *.log file, so the mirror copies the latest writes again; "+
			"exclude the directory from any cleanup of logs\n", m.dir)
		return nil
	}
	return fmt.Errorf("%w\nif the source still exists, run the mirror again, which copies those writes", err)
}

// checkDir returns an error unless dir contains a goleveldb. With create, dir may also be empty or
// missing.
func checkDir(dir string, create bool) error {
	entries, err := os.ReadDir(dir)
	// goleveldb leaves these two behind if it fails to create the database.
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return e.Name() == "LOCK" || e.Name() == "LOG" })

	isDB := slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == "CURRENT" })
	switch {
	case isDB || create && (err == nil && len(entries) == 0 || errors.Is(err, os.ErrNotExist)):
		return nil
	case err != nil:
		return err
	}
	return fmt.Errorf("%s has no goleveldb, but other files", dir)
}

// statuses returns the status of each mirror into a target. It gives up after --timeout.
func (m *mirrorEndpoints) statuses(ctx context.Context, target mirror.Target) ([]mirror.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, m.to.Timeout)
	defer cancel()
	return mirror.Statuses(ctx, target)
}

// selectMirror returns the status of one mirror into the target. A mirror is identified by its key
// prefix in the target, which --into gives. Without --into, the target must have exactly one
// mirror.
func (m *mirrorEndpoints) selectMirror(ctx context.Context, target mirror.Target) (mirror.Status, error) {
	into, err := m.into.parseExisting()
	if err != nil {
		return mirror.Status{}, err
	}

	all, err := m.statuses(ctx, target)
	if err != nil {
		return mirror.Status{}, err
	}
	if into == nil && len(all) == 1 {
		return all[0], nil
	}

	names := make([]string, len(all))
	for i, s := range all {
		names[i] = strconv.Quote(string(s.Into))
		if into != nil && bytes.Equal(s.Into, into) {
			return s, nil
		}
	}

	switch {
	case len(all) == 0:
		return mirror.Status{}, cli.Usagef("the target has no mirror; 'skiff mirror' and 'skiff mirror add' make one")
	case into != nil:
		return mirror.Status{}, cli.Usagef("the target has no mirror with --into %q, but with %s",
			into, strings.Join(names, ", "))
	}
	return mirror.Status{}, cli.Usagef("name one mirror with --into; the target has %s", strings.Join(names, ", "))
}

// selectMirrors returns the status of the mirror that --into names, or else of all mirrors.
func (m *mirrorEndpoints) selectMirrors(ctx context.Context, target mirror.Target) ([]mirror.Status, error) {
	if m.into.arg == "" && !m.into.strip {
		return m.statuses(ctx, target)
	}
	s, err := m.selectMirror(ctx, target)
	return []mirror.Status{s}, err
}

// withSourceAndTarget runs do with both ends of the mirror. If create is set, a --to-dir directory
// may be missing or empty.
func (m *mirrorEndpoints) withSourceAndTarget(
	ctx context.Context, create bool, do func(*skiff.DB, mirror.Target) error,
) error {
	return m.withSource(ctx, func(source *skiff.DB) error {
		return m.withTarget(ctx, create, func(target mirror.Target) error { return do(source, target) })
	})
}

func NewMirrorCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mirror",
		Short: "Replicate keys asynchronously to another cluster or a goleveldb",
		Long: `A mirror is an asynchronous replica of the keys under --prefix. Its target is
another cluster, or a plain goleveldb that any program can read offline. The
replica is read-only until it is promoted.

Without --once or --every, the command runs until interrupted. You can stop it
at any time; it resumes where it left off. If two processes start the same
mirror, the later one takes over, also with --once, and the earlier one exits.

The mirror stops and prints what would be lost if the source lacks more than 10%
of the target's keys, or lacks keys that no mirror wrote. Restart it with
--merge to keep those keys, or with --replace to delete them. Each flag holds for
one comparison, and has no effect in later runs, also with --every. If the
mirror has to stop again, it prints a value for --accept, which renews the flag.`,
		Example: `  skiff mirror --from 10.0.0.1:9490 --to 10.1.0.1:9490
  skiff mirror --from 10.0.0.1:9490 --prefix sales/ --to 10.9.0.1:9490 --into berlin/sales/
  skiff mirror --from 10.0.0.1:9490 --to-dir reports --every 5m`,
		Args: cobra.NoArgs,
	}

	flags := cmd.Flags()
	endpoints := addTargetFlags(e, cmd)
	endpoints.addSourceFlags(flags)
	r := mirrorCommand{e: e, endpoints: endpoints, selection: addSelectionFlags(cmd, endpoints.keys)}
	flags.BoolVar(&r.options.Once, "once", false,
		"exit when the target has everything that the source had at the start")
	flags.DurationVar(&r.every, "every", 0, "connect at this `interval`, catch up, and disconnect")
	flags.BoolVar(&r.options.Compare, "compare", false,
		"compare source and target at the start; required to change --prefix or --exclude")
	flags.StringVar(&r.options.Accept, "accept", "", "confirm a repeated --merge or --replace for this `state`")
	flags.Int64Var(&r.options.Rate, "rate", 0, "rate limit in `bytes` per second (0: no limit)")
	flags.StringVar(&r.http, "http", "", "serve /metrics at this `host:port`")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return r.run(cmd.Context()) }

	cmd.AddCommand(newMirrorAddCmd(e), newMirrorStatusCmd(e), newMirrorPauseCmd(e), newMirrorResumeCmd(e),
		newMirrorRemoveCmd(e), newMirrorPromoteCmd(e), newMirrorVerifyCmd(e))
	return cmd
}

// mirrorSelection holds the flags that select which keys a mirror copies, and whether it may delete
// keys in the target.
type mirrorSelection struct {
	prefix         *sourcePrefix
	exclude        []string
	merge, replace bool
}

func addSelectionFlags(cmd *cobra.Command, keys *cli.KeyParser) *mirrorSelection {
	s, flags := &mirrorSelection{prefix: addSourcePrefix(cmd, keys)}, cmd.Flags()
	flags.StringArrayVar(&s.exclude, "exclude", nil, "skip the keys with this `prefix`; may be repeated")
	flags.BoolVar(&s.merge, "merge", false, "keep target keys that the source does not have")
	flags.BoolVar(&s.replace, "replace", false, "delete target keys that the source does not have, however many")
	return s
}

// apply copies the flags to o. An omitted --prefix or --exclude keeps the value in o.
func (s *mirrorSelection) apply(o *mirror.Options) error {
	prefix, err := s.prefix.parse()
	if err != nil {
		return err
	}
	if prefix != nil {
		o.Prefix = prefix
	}

	if len(s.exclude) > 0 {
		o.Exclude = make([][]byte, len(s.exclude))
	}
	for i, arg := range s.exclude {
		if o.Exclude[i], err = parseReplicatedPrefix(s.prefix.keys, "--exclude", arg); err != nil {
			return err
		}
	}

	// By default, the mirror stops rather than destroy data that only the target has.
	o.OnDifference = mirror.Stop
	switch {
	case s.merge && s.replace:
		return cli.Usagef("--merge contradicts --replace")
	case s.merge:
		o.OnDifference = mirror.Merge
	case s.replace:
		o.OnDifference = mirror.Replace
	}
	return nil
}

func newMirrorStatusCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "List a target's mirrors and their replication lag",
		Long: `List all mirrors into a target, wherever they run. DELAY is the replication lag:
the replica has every write older than that. STATE is one of:

  following   replicating live changes
  copying     in the initial copy or a repair
  paused      until 'skiff mirror resume'
  promoted    the replica is writable
  stopped     no process runs the mirror, its source is unreachable, or its
              target is full

For a stopped mirror, REASON gives the cause and since when. A crash takes 30s
to show.`,
		Example: `  skiff mirror status --to 10.1.0.1:9490`,
		Args:    cobra.NoArgs,
	}

	endpoints := addTargetFlags(e, cmd)
	endpoints.addNodeFlag(cmd)

	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		return endpoints.withTarget(cmd.Context(), false, func(target mirror.Target) error {
			statuses, err := endpoints.selectMirrors(cmd.Context(), target)
			if err != nil {
				return err
			}

			rows := make([]MirrorRow, len(statuses))
			for i, s := range statuses {
				rows[i] = mirrorRowOf(s)
			}
			return cli.PrintRows(e.Stdout, format, rows, "INTO\tPREFIX\tWITHOUT\tSOURCE\tVERSION\tDELAY\tSTATE\tNAME\tREASON",
				func(r MirrorRow) string {
					return fmt.Sprintf("%q\t%q\t%q\t%s\t%d\t%s\t%s\t%s\t%s",
						contentOf(r.Into, r.IntoB64), contentOf(r.Prefix, r.PrefixB64),
						contentsOf(r.Exclude, r.ExcludeB64),
						cmp.Or(r.Source, "-"), r.Version, formatSeconds(r.Delay),
						r.State, cmp.Or(r.Name, "-"), cmp.Or(r.Reason, "-"))
				})
		})
	})
	return cmd
}

// MirrorRow is a line of "mirror status". A prefix that is not UTF-8 is in its _b64 field.
type MirrorRow struct {
	Into       *string  `json:"into,omitempty"`
	IntoB64    []byte   `json:"into_b64,omitempty"`
	Prefix     *string  `json:"prefix,omitempty"`
	PrefixB64  []byte   `json:"prefix_b64,omitempty"`
	Exclude    []string `json:"exclude,omitzero"`
	ExcludeB64 [][]byte `json:"exclude_b64,omitempty"`

	Source  string   `json:"source"`
	Version uint64   `json:"version"`
	Delay   *float64 `json:"delay"` // seconds, nil before the first copy is complete
	State   string   `json:"state"`

	Name    string     `json:"name"`    // name from "mirror add", otherwise ""
	Nodes   []string   `json:"nodes"`   // source addresses from "mirror add"
	Stopped *time.Time `json:"stopped"` // since when no process has run the mirror; nil while it runs
	Reason  string     `json:"reason"`  // explains State; "" if nothing is wrong
}

// maxDelay is the replication lag above which a mirror that reports an error counts as stopped.
const maxDelay = 30 * time.Second

// mirrorRowOf converts a mirror's status to a row of "mirror status", and derives its state.
// s.Current is the time up to which the replica has all writes of the source. s.Trouble is the
// error that stalls or has stopped the mirror.
func mirrorRowOf(s mirror.Status) MirrorRow {
	r := MirrorRow{Source: s.Source, Version: s.Version, State: "following"}
	r.Into, r.IntoB64 = textOrBinary(s.Into)
	r.Prefix, r.PrefixB64 = textOrBinary(s.Prefix)
	r.Exclude, r.ExcludeB64 = textsOrBinaries(s.Exclude)
	if !s.Current.IsZero() {
		delay := max(time.Since(s.Current).Seconds(), 0)
		r.Delay = &delay
	}

	r.Name = s.Name
	r.Nodes = append([]string{}, s.Nodes...) // [] in JSON, not null
	if s.Trouble != nil {
		r.Reason = strings.Join(cli.Messages(s.Trouble), "; ")
	}
	if !s.Stopped.IsZero() {
		r.Stopped = &s.Stopped
		r.Reason = cmp.Or(r.Reason, "nobody has run it since "+s.Stopped.Local().Format(time.DateTime))
	}

	stalledTooLong := s.Trouble != nil && time.Since(s.Current) > maxDelay
	switch {
	case s.Promoted:
		r.State, r.Reason = "promoted", ""
		if errors.Is(s.Trouble, mirror.ErrUnfinished) {
			r.Reason = s.Trouble.Error()
		}
	case s.Paused && r.Stopped != nil:
		r.State, r.Reason = "paused", ""
	case r.Stopped != nil, stalledTooLong, errors.Is(s.Trouble, skiff.ErrNoSpace):
		r.State = "stopped"
	case s.Copying:
		r.State = "copying"
	}
	return r
}

func newMirrorVerifyCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Compare a replica with its source",
		Long: `Compare a replica with its source at one version, using range hashes. The mirror
can keep running. The exit code is 5 if they differ. "changing" counts keys that
changed in the source and are not replicated yet; they are not compared.

--timeout does not limit the comparison. If a cluster fails meanwhile, the
command can wait for longer.`,
		Example: `  skiff mirror verify --from 10.0.0.1:9490 --to 10.1.0.1:9490 --into berlin/sales/`,
		Args:    cobra.NoArgs,
	}

	endpoints := addTargetFlags(e, cmd)
	endpoints.addNodeFlag(cmd)
	endpoints.addSourceFlags(cmd.Flags())

	cmd.RunE = cli.Formats{"table", "json"}.Run(func(cmd *cobra.Command, _ []string, format string) error {
		return endpoints.withSourceAndTarget(cmd.Context(), false, func(source *skiff.DB, target mirror.Target) error {
			s, err := endpoints.selectMirror(cmd.Context(), target)
			if err != nil {
				return err
			}
			r, err := mirror.Verify(cmd.Context(), source, target, mirror.Options{Into: s.Into})
			if err != nil {
				return err
			}
			return PrintMirrorReport(e, format, r)
		})
	})
	return cmd
}

// PrintMirrorReport prints the result of "mirror verify". If the replica differs from its source,
// it returns an error that only sets the exit code.
func PrintMirrorReport(e *cli.Env, format string, r *mirror.Report) error {
	if format == "json" {
		examples, binaryExamples := textsOrBinaries(r.Examples)
		err := cli.PrintJSON(e.Stdout, struct {
			Version     uint64   `json:"version"`
			Keys        int64    `json:"keys"`
			Wrong       int64    `json:"wrong"`
			Extra       int64    `json:"extra"`
			Changing    int64    `json:"changing"`
			Examples    []string `json:"examples,omitzero"`
			ExamplesB64 [][]byte `json:"examples_b64,omitempty"`
		}{r.Version, r.Keys, r.Wrong, r.Extra, r.Changing, examples, binaryExamples})
		if err != nil {
			return err
		}
	} else {
		out := bufio.NewWriter(e.Stdout)
		fmt.Fprintf(out, "version %d: %d keys, %d wrong, %d extra, %d changing\n",
			r.Version, r.Keys, r.Wrong, r.Extra, r.Changing)
		for _, k := range r.Examples {
			fmt.Fprintf(out, "differs: %q\n", k)
		}
		if err := out.Flush(); err != nil {
			return err
		}
	}

	if r.Wrong+r.Extra > 0 {
		return cli.AlreadyReported(cli.ErrUnhealthy)
	}
	return nil
}
