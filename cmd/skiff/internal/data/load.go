package data

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// loadOptions holds the flags of "skiff load", and the state for loading a backup.
type loadOptions struct {
	format                   cli.Choice
	formatGiven              bool // if false, the file extension decides; see chooseFormat
	batchRecords, batchBytes int
	parallel                 int
	maxLine                  int
	resumePath               string // --resume
	newVersions              bool
	ifAbsent                 bool
	timeout                  time.Duration
	ttl                      *cli.TTL // of all loaded keys
	expiries                 loadExpiries

	levelDB string // goleveldb directory to load instead of a file
	name    string // --name: identifies a --leveldb import in the cluster

	listOwned    func() ([][]byte, error) // prefixes reserved for one writer, such as a mirror
	skippedOwned int                      // keys of a backup that were skipped for such a prefix
}

const loadHelp = `Import records from a file, one per line, plain or gzipped. "-" is standard
input.

  jsonl   {"key": "k", "value": "v"}, or key_b64 and value_b64 in base64; a value
          that is an object, array, number or boolean is stored as compact JSON
  tsv     key, tab, value; escapes are \\, \t, \n, \r, and \xHH for any byte
  csv     as spreadsheets write it, in UTF-8, with the header key,value or
          key;value

Without --format, the extension .tsv or .csv (also before .gz) selects the
format, unless the content is JSON. FILE can also be a backup from
'skiff backup'; only its keys are imported. Empty lines are skipped, and
trailing carriage returns are removed.

Existing keys: those in the file are overwritten, even if their values are
newer. Others are kept. --if-absent writes only missing keys, including those
that were deleted on purpose, or have expired. To revert a mistake, use
'skiff undo'. If a key occurs twice in the file, the last value wins; with
--if-absent, any of them may win.

Restoring a dump: for an exact copy, load it into an empty cluster. A dump has
no permissions, and a cluster without roles gives every client full access.
Grant them again with 'skiff access' before clients can reach the cluster. A
dump from 'skiff dump' must be complete. A file is verified before the first
write, standard input only at the end.

TTLs: a key keeps its deadline, which is "expires" in JSON, unless --ttl sets
one TTL for all keys. A key whose deadline has passed is skipped. So is a key
that had a lease, unless you pass --revive. A key that Skiff 0.19.0 or earlier
wrote has no known deadline, and becomes permanent.

Versions: a dump has none. A cluster whose versions are below the dump's, such
as a new one, would reuse version numbers, so it refuses the dump. With reused
versions, 'skiff cas --version' could overwrite data that its caller has not
seen, and 'skiff append' could return a key that existed before. If no client
depends on old versions or appended keys, --new-versions skips this check. The
check needs the version in a dump's header. If a file lacks that, and has keys
from 'skiff append', the command prints a warning.

Progress: the leader gives other writes priority, so an import is slower on a
busy cluster. A batch with an unknown outcome is retried until it is
acknowledged or --timeout expires. --resume records the acknowledged lines in a
state file. Run the same command again to continue after an error or kill -9.
It fails if those lines have changed, so a new input needs a new state file.

--leveldb imports a plain goleveldb directory, which is opened read-only. Stop
the program that uses it first. The cluster stores the progress, so the same
command continues without --resume; it starts over if the directory has changed.
This requires the admin permission.

--leveldb cannot read RocksDB or Pebble. Export the keys and values with that
engine to a file in one of the formats above, and load the file.`

func NewLoadCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "load FILE | load --leveldb DIR",
		Short: "Import keys from a file or a goleveldb directory",
		Long:  loadHelp,
		Example: `  skiff load users.jsonl
  skiff load users.tsv.gz --resume users.state
  skiff load cluster.skiff --if-absent
  skiff load sessions.jsonl --ttl 24h
  skiff load --leveldb /var/lib/app/db
  jq -c '.[] | {key: "user/\(.id)", value: tojson}' users.json | skiff load -
  skiff dump --node OLD | skiff load - --node NEW --new-versions`,
	}

	o := addLoadFlags(cmd.Flags())
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if o.levelDB != "" {
			return cobra.NoArgs(cmd, args)
		}
		return cobra.ExactArgs(1)(cmd, args)
	}
	c := cli.NewClient(e, cmd, 30*time.Second)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.timeout, o.formatGiven = c.Timeout, cmd.Flag("format").Changed
		if err := errors.Join(o.validate(), o.checkLevelDB(cmd)); err != nil {
			return err
		}

		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			if o.levelDB != "" {
				return loadLevelDB(cmd.Context(), e, db, o)
			}

			o.fitLimits(cmd.Context(), e, db, cmd.Flags())
			return load(cmd.Context(), e, o.ttl.Handle(db), args[0], o)
		})
	}
	return cmd
}

func addLoadFlags(flags *pflag.FlagSet) *loadOptions {
	o := &loadOptions{format: cli.Choice{Value: "jsonl", Words: []string{"jsonl", "tsv", "csv"}}}
	flags.Var(&o.format, "format", "line format")
	flags.IntVar(&o.batchRecords, "batch", 500, "at most `n` records per batch")
	flags.IntVar(&o.batchBytes, "batch-bytes", 1<<20, "at most `n` bytes per batch, unless it has a single record")
	flags.IntVar(&o.parallel, "parallel", 4, "at most `n` concurrent batches")
	flags.IntVar(&o.maxLine, "max-line", 64<<20,
		"at most `n` bytes per line; the default grows with raised size limits")
	flags.BoolVar(&o.newVersions, "new-versions", false,
		"load a dump even if versions will be reused; safe if no client depends on old versions or appended keys")
	flags.BoolVar(&o.ifAbsent, "if-absent", false, "write only keys that do not exist")
	flags.StringVar(&o.resumePath, "resume", "", "record progress in this state `file`, and resume from it")
	o.ttl = cli.NewTTL(flags)
	flags.BoolVar(&o.expiries.revive, "revive", false, "also load keys that had a lease; they then never expire")
	flags.StringVar(&o.levelDB, "leveldb", "", "import the plain goleveldb in this `directory`")
	flags.StringVar(&o.name, "name", "",
		"`name` of the import in the cluster, if two machines import the same path concurrently (default: the directory's path)")
	return o
}

// fitLimits adapts the defaults to the cluster's size limits, so that it can load its own dump. They
// stay if the node does not report its limits; the load then reports any lasting error.
func (o *loadOptions) fitLimits(ctx context.Context, e *cli.Env, db *skiff.DB, flags *pflag.FlagSet) {
	limits, err := clusterLimits(ctx, db, o.timeout)
	if err != nil {
		return
	}

	if !flags.Changed("max-line") {
		const escapedByte, otherFields = len(`\u0000`), 1 << 10
		o.maxLine = max(o.maxLine,
			escapedByte*min(limits.MaxKeySize+limits.MaxValueSize, limits.MaxBatchSize)+otherFields)
	}

	records, bytes := batchBounds(limits, o.ifAbsent)
	if !flags.Changed("batch-bytes") {
		o.batchBytes = min(o.batchBytes, bytes)
	} else if o.batchBytes > limits.MaxBatchSize { // the user may count on one atomic batch
		fmt.Fprintf(e.Stderr, "warning: --batch-bytes %d exceeds the cluster's limit of %d bytes; using %d\n",
			o.batchBytes, limits.MaxBatchSize, bytes)
		o.batchBytes = bytes
	}
	if !flags.Changed("batch") {
		o.batchRecords = min(o.batchRecords, records)
	}
}

func (o *loadOptions) validate() error {
	for name, n := range map[string]int{
		"batch": o.batchRecords, "batch-bytes": o.batchBytes, "parallel": o.parallel, "max-line": o.maxLine,
	} {
		if n < 1 {
			return cli.Usagef("--%s %d is not positive", name, n)
		}
	}
	if o.ifAbsent && o.levelDB != "" {
		return cli.Usagef("--if-absent is for files, and not for --leveldb")
	}
	return nil
}

// load imports the named file, or standard input for "-". It prints a summary at the end. If it
// fails after some records were written, the error says how to continue.
func load(ctx context.Context, e *cli.Env, db *skiff.DB, name string, o *loadOptions) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	in, err := cli.OpenInput(ctx, e, name)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }()

	if err := refuseDirectory(in, name); err != nil {
		return err
	}
	if err := o.chooseFormat(in, name); err != nil {
		return err
	}

	o.listOwned = func() ([][]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, o.timeout)
		defer cancel()
		return ownedPrefixes(ctx, db)
	}

	// Check the input and the state file before anything is written.
	identity, err := describeLoad(ctx, db, name, in, o)
	if err != nil {
		return err
	}
	checkOrigin := func(from dumpOrigin) error {
		o.expiries.unmarked = !from.Expiries
		return o.checkDumpVersion(ctx, db, cli.InputName(name), from)
	}
	if err := o.verifyDumpFile(in, cli.InputName(name), checkOrigin); err != nil {
		return err
	}
	resume, err := openResumeFile(o.resumePath, identity)
	if err != nil {
		return err
	}

	bar := cli.NewProgress(e.Stderr, identity.Size)
	text, err := o.openText(io.TeeReader(in, bar))
	if err != nil {
		return fmt.Errorf("%s: %w", cli.InputName(name), err)
	}

	start := time.Now()
	l := newLoader(db.InBackground(), o, resume, cancel, e.Stderr) // low-priority writes
	input := newDumpLines(o.newLines(cli.InputName(name), text), checkOrigin)
	err = l.load(ctx, input)
	bar.Done()

	if err != nil && l.records > 0 {
		return fmt.Errorf("%w\n%s", err, resumeAdvice(cli.InputName(name), resume))
	}
	if err != nil {
		return err
	}

	fmt.Fprintln(e.Stderr, loadSummary(l.records, l.bytes, time.Since(start)))
	o.printOmissions(e.Stderr, l.existed, input.isDump)
	l.appended.warnIfAhead(ctx, e, db, o.timeout)
	return nil
}

// refuseDirectory returns an error with advice if the input is a directory.
func refuseDirectory(in io.Reader, name string) error {
	f, isFile := in.(*os.File)
	if !isFile {
		return nil
	}
	if info, err := f.Stat(); err == nil && info.IsDir() {
		return fmt.Errorf("%s is a directory: if it is a plain goleveldb, load it with --leveldb %s",
			name, shell.Quote(name))
	}
	return nil
}

// printOmissions says what a complete load has left out. existed counts the keys that --if-absent has kept.
func (o *loadOptions) printOmissions(w io.Writer, existed int64, isDump bool) {
	if o.ifAbsent {
		fmt.Fprintf(w, "%d of them were skipped, since their keys exist\n", existed)
	}
	if isDump {
		fmt.Fprintln(w, "permissions and policies were not loaded: to keep them, use 'skiff backup' and 'skiff restore'")
	}
	o.expiries.print(w, o.ttl.Given())
	if o.skippedOwned > 0 {
		fmt.Fprintf(w, "skipped %d keys that only their owner can change, such as a mirror's replica\n", o.skippedOwned)
	}
}

// chooseFormat sets the format from the extension of a regular file, unless --format is given. It
// ignores the extension if the first record is JSON, since 'skiff dump users.tsv' writes JSON.
func (o *loadOptions) chooseFormat(in io.Reader, name string) error {
	f, regular, err := regularFile(in)
	if err != nil {
		return err
	}

	extension := strings.TrimPrefix(filepath.Ext(strings.TrimSuffix(strings.ToLower(name), ".gz")), ".")
	isTable := extension == "csv" || extension == "tsv"
	if !regular || o.formatGiven || !isTable {
		return nil
	}

	text, err := cli.Gunzip(f)
	if err == nil {
		var line []byte
		line, err = firstRecord(cli.NewLines(name, text, o.maxLine))
		if _, notJSON := records.DecodeJSON(line); notJSON != nil {
			o.format.Value = extension
		}
	}
	if errs.FromOS(err) { // it may not recur; the load itself reports other errors
		return err
	}

	_, err = f.Seek(0, io.SeekStart)
	return err
}

// firstRecord returns the first line that is neither empty nor the header of a dump.
func firstRecord(in *cli.Lines) ([]byte, error) {
	line, err := in.Next()
	for err == nil && (len(line) == 0 || isHeaderOrTrailer(line, headerPrefix)) {
		line, err = in.Next()
	}
	return line, err
}

// regularFile reports whether in is a regular file, which can be read more than once.
func regularFile(in io.Reader) (f *os.File, regular bool, err error) {
	f, ok := in.(*os.File)
	if !ok {
		return nil, false, nil
	}
	info, err := f.Stat()
	return f, err == nil && info.Mode().IsRegular(), err
}

// newLines splits text into lines or, for CSV, into rows.
func (o *loadOptions) newLines(name string, text io.Reader) *cli.Lines {
	l := cli.NewLines(name, text, o.maxLine)
	if o.format.Value == "csv" {
		l.Split(splitRows())
	}
	return l
}

// checkDumpVersion rejects a dump whose version is ahead of the cluster's, because the cluster
// would reuse version numbers that clients may have seen. --new-versions disables the check.
func (o *loadOptions) checkDumpVersion(ctx context.Context, db *skiff.DB, name string, from dumpOrigin) error {
	if o.newVersions {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	version, cluster, err := latestVersion(ctx, db.WithContext(ctx))
	if err != nil || version >= from.Version {
		return err
	}

	return cli.Usagef("%s was dumped from cluster %s at version %d, and cluster %s is only at version %d: a version that a client has already read "+
		"could be reused for different data. If no client uses old versions or appended keys, load it with --new-versions. "+
		"To create a cluster that continues the old versions, restore a backup with 'skiff restore'",
		name, from.Cluster, from.Version, cluster, version)
}

// latestAppended tracks the newest of the loaded keys that 'skiff append' created. Such a key ends
// with the version (log index) at which it was appended.
type latestAppended struct {
	key     []byte
	version uint64
}

// add remembers key if its suffix has a higher version than all keys so far. Keys without the
// suffix of 'skiff append' count as version 0.
func (a *latestAppended) add(key []byte) {
	if version := command.AppendedAt(key); version > a.version {
		a.key = bytes.Clone(key)
		a.version = version
	}
}

// warnIfAhead prints a warning if a loaded key was appended at a version that this cluster has not
// reached. New keys from 'skiff append' would then sort before the loaded keys. The warning is for
// inputs without a dump header, whose version checkDumpVersion cannot check.
func (a *latestAppended) warnIfAhead(ctx context.Context, e *cli.Env, db *skiff.DB, timeout time.Duration) {
	if a.version == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	version, _, err := latestVersion(ctx, db.WithContext(ctx))
	if err == nil && version >= a.version {
		return
	}

	fmt.Fprintf(e.Stderr, "warning: the key %q looks as if 'skiff append' had made it, at version %d of another cluster: until this cluster has "+
		"reached that version, new keys sort before such keys, and can be equal to deleted ones; append under another prefix\n",
		a.key, a.version)
}

// verifyDumpFile checks the record count and checksum of a dump in a regular file before anything
// is written, and rewinds the file. It calls checkOrigin with the dump's header. It skips other
// inputs, which can be read only once.
func (o *loadOptions) verifyDumpFile(in io.Reader, name string, checkOrigin func(dumpOrigin) error) error {
	f, regular, err := regularFile(in)
	if err != nil || !regular {
		return err
	}

	text, err := o.openText(f)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if err := newDumpLines(o.newLines(name, text), checkOrigin).verifyAll(); err != nil {
		return err
	}

	_, err = f.Seek(0, io.SeekStart)
	return err
}

// describeLoad returns the content of a --resume state file for a load that has not started. It
// identifies the input and, with --resume, the cluster, so that the state file of another load is
// refused.
func describeLoad(ctx context.Context, db *skiff.DB, name string, in io.Reader, o *loadOptions) (resumeState, error) {
	state := resumeState{Input: name, Size: -1, Format: o.format.Value}
	if f, ok := in.(*os.File); ok {
		info, err := f.Stat()
		if err != nil {
			return state, err
		}
		if info.Mode().IsRegular() {
			state.Size = info.Size()
		}
		if state.Input, err = filepath.Abs(name); err != nil { //nolint:forbidigo // never opened, and resume files have this form
			return state, err
		}
	}

	if o.resumePath == "" {
		return state, nil
	}
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	var err error
	state.Cluster, err = clusterID(ctx, db)
	return state, err
}

// clusterID returns the cluster's ID. It waits until the first leader has assigned the ID.
func clusterID(ctx context.Context, db *skiff.DB) (string, error) {
	for {
		stats, err := db.NodeStats(ctx)
		if err != nil || stats.ClusterID != "" {
			return stats.ClusterID, err
		}
		if !syncutil.Sleep(ctx, 50*time.Millisecond) {
			return "", fmt.Errorf("%w: the cluster has no id yet", skiff.ErrNoLeader)
		}
	}
}

// loadSummary returns the final line of a load, with its size and throughput.
func loadSummary(records, bytes int64, took time.Duration) string {
	seconds := max(took.Seconds(), 0.001)
	return fmt.Sprintf("loaded %d records, %s in %s (%.0f records/s, %s/s)", records, formatBytes(float64(bytes)),
		took.Round(time.Millisecond), float64(records)/seconds, formatBytes(float64(bytes)/seconds))
}

func formatBytes(n float64) string {
	for _, unit := range []string{"B", "KiB", "MiB"} {
		if n < 1024 {
			return fmt.Sprintf("%.4g %s", n, unit)
		}
		n /= 1024
	}
	return fmt.Sprintf("%.4g GiB", n)
}

// resumeAdvice describes how far a failed load got, and how to continue it.
func resumeAdvice(name string, r *resumeFile) string {
	loaded := fmt.Sprintf("everything up to line %d of %s is loaded", r.state.Line, name)
	if r.path == "" {
		return loaded + "; loading it again from the start does no harm"
	}
	return fmt.Sprintf("%s; the same command with --resume %s continues from there, "+
		"unless those lines or the size of the file change", loaded, shell.Quote(r.path))
}
