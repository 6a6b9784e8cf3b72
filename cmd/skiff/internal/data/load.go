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
	"github.com/skiffdb/skiff/internal/base/bytesize"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// loadOptions holds the flags of "skiff load", and what it has learned about its input.
type loadOptions struct {
	format                   cli.Choice
	formatGiven              bool // if false, the file extension decides; see chooseFormat
	quoting                  cli.Choice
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

	isDump       bool // the input is a dump or a backup
	skippedOwned int  // keys of a backup that only another writer, such as a mirror, may write
}

const loadHelp = `Import records from a file, one per line, plain or gzipped. "-" is standard
input.

  jsonl   {"key": "k", "value": "v"}, or key_b64 and value_b64 in base64; a value
          that is an object, array, number or boolean is stored as compact JSON
  csv     with the header key,value; semicolons or tabs can replace the commas;
          quoted as spreadsheets write it, and backslashes are data
  tsv     as 'skiff scan' prints it: key, tab, value, and no header; escapes are
          \\, \t, \n, \r, and \xHH for any byte. It has no TTLs, so copy keys
          with 'skiff scan -o jsonl', which keeps their deadlines

Without --format, a .csv or .tsv file (also before .gz) is read as csv, unless
it is a dump or JSON. Text is UTF-8, or UTF-16 with a byte-order mark. FILE can
also be a backup from 'skiff backup'; only its keys are imported. Empty lines
are skipped, and trailing carriage returns are removed.

Quotes in csv with tabs: if no cell begins with a quote, quotes are data, as in
2" wide and {"name":"Ada"}. Any other file is read as a spreadsheet's: the cell
"Doe, Ada" loses its quotes, and a quote in an unquoted cell is refused. Unless
the header is quoted, two kinds of quoted cells are refused as ambiguous: one
whose lines would each be a valid row, and one like "Ada", which is not empty
and has no quote, comma, semicolon, tab or line break. --quoting none keeps all
quotes. --quoting spreadsheet accepts the ambiguous cells, without their quotes.

A file is read through before the first write, so a malformed one changes
nothing. Standard input is loaded up to its first fault.

Existing keys: those in the file are overwritten, even if their values are
newer. Others are kept. --if-absent writes only missing keys, including those
that were deleted on purpose, or have expired. To revert a mistake, use
'skiff undo'. If a key occurs twice in the file, the last value wins; with
--if-absent, any of them may win.

Restoring a dump: for an exact copy, load it into an empty cluster. A dump has
no permissions, so grant them again with 'skiff access'. A dump from
'skiff dump' must be complete.

TTLs: a key keeps its deadline, which is "expires" in JSON, unless --ttl sets
one TTL for all keys. A key whose deadline has passed is skipped. So is a key
that had a lease, unless you pass --revive. A key that Skiff 0.19.0 or earlier
wrote has no known deadline, and becomes permanent.

Versions: a dump has none. A cluster whose versions are below the dump's, such
as a new one, would reuse version numbers, so it refuses the dump. With reused
versions, 'skiff cas --version' could overwrite data that its caller has not
seen, and 'skiff append' could return a key that existed before. If no client
depends on old versions or appended keys, --new-versions skips this check. Any
other input is refused if it has a key from 'skiff append' with a higher version
than the cluster's.

Progress: the leader gives other writes priority, so an import is slower on a
busy cluster. A batch with an unknown outcome is retried until it is
acknowledged or --timeout expires. --resume records the acknowledged lines in a
state file. Run the same command again to continue after an error or kill -9.
It fails if those lines have changed, so a new input needs a new state file.

jq 1.6 rounds the numbers that it parses, such as 64-bit IDs. Use jq 1.7, or
keep each line as text, as in the example.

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
  skiff load users.csv.gz --resume users.state
  skiff load export.tsv --quoting none
  skiff load cluster.skiff --if-absent
  skiff load sessions.jsonl --ttl 24h
  skiff load --leveldb /var/lib/app/db
  jq -Rc '{key: "user/\(fromjson.email)", value: .}' users.jsonl | skiff load -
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

			if err := o.fitLimits(cmd.Context(), db, cmd.Flags()); err != nil {
				return err
			}
			return load(cmd.Context(), e, o.ttl.Handle(db), args[0], o)
		})
	}
	return cmd
}

func addLoadFlags(flags *pflag.FlagSet) *loadOptions {
	o := &loadOptions{
		format:  cli.Choice{Value: "jsonl", Words: []string{"jsonl", "tsv", "csv"}},
		quoting: cli.Choice{Value: quotingAuto, Words: []string{quotingAuto, quotingNone, quotingSpreadsheet}},
	}

	flags.Var(&o.format, "format", "line format")
	flags.Var(&o.quoting, "quoting", "quotes in a tab-separated file with a header are data (none), or enclose cells")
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
	flags.Lookup("ttl").Usage = "expire all keys after this `time` (at least 1s, up to 10% late); " +
		`"none" makes them permanent`
	flags.BoolVar(&o.expiries.revive, "revive", false, "also load keys that had a lease; they then never expire")
	flags.StringVar(&o.levelDB, "leveldb", "", "import the plain goleveldb in this `directory`")
	flags.StringVar(&o.name, "name", "",
		"`name` of the import in the cluster, if two machines import the same path concurrently (default: the directory's path)")
	return o
}

// fitLimits adapts the defaults to the cluster's size limits, so that it can load its own dump. They
// stay if the node does not report its limits; the load then reports any lasting error.
func (o *loadOptions) fitLimits(ctx context.Context, db *skiff.DB, flags *pflag.FlagSet) error {
	limits, err := clusterLimits(ctx, db, o.timeout)
	if err != nil {
		return nil //nolint:nilerr // the defaults stay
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
		return cli.Usagef("--batch-bytes %d exceeds the cluster's limit of %d bytes", o.batchBytes, limits.MaxBatchSize)
	}
	if !flags.Changed("batch") {
		o.batchRecords = min(o.batchRecords, records)
	}
	return nil
}

func (o *loadOptions) validate() error {
	for name, n := range map[string]int{
		"batch": o.batchRecords, "batch-bytes": o.batchBytes, "parallel": o.parallel, "max-line": o.maxLine,
	} {
		if n < 1 {
			return cli.Usagef("--%s %d is not positive", name, n)
		}
	}
	if o.ttl.String() == "keep" {
		return cli.Usagef("--ttl keep could mean the TTLs in the cluster or those in the input: " +
			"without --ttl, a key gets its record's deadline; 'skiff txn --ttl keep' keeps those in the cluster")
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
	if err := o.checkQuoting(cli.InputName(name)); err != nil {
		return err
	}

	// Check the input and the state file before anything is written.
	identity, err := describeLoad(ctx, db, name, in, o)
	if err != nil {
		return err
	}
	if err := o.verifyFile(ctx, db, cli.InputName(name), in); err != nil {
		return err
	}
	resume, err := openResumeFile(o.resumePath, identity)
	if err != nil {
		return err
	}

	bar := cli.NewProgress(e.Stderr, identity.Size)
	defer bar.Done()
	input, err := o.openSource(ctx, db, cli.InputName(name), io.TeeReader(in, bar), e.Stderr)
	if err != nil {
		return err
	}

	start := time.Now()
	l := newLoader(db.InBackground(), o, cli.InputName(name), resume, cancel) // low-priority writes
	err = l.load(ctx, input)
	bar.Done()

	if err != nil && l.records > 0 {
		return fmt.Errorf("%w\n%s", err, resumeAdvice(cli.InputName(name), resume, err))
	}
	if err != nil {
		return err
	}

	fmt.Fprintln(e.Stderr, loadSummary(l.records, l.bytes, time.Since(start)))
	o.printOmissions(e.Stderr, l.existed)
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
func (o *loadOptions) printOmissions(w io.Writer, existed int64) {
	if o.ifAbsent {
		fmt.Fprintf(w, "%d of them were skipped, since their keys exist\n", existed)
	}
	if o.isDump {
		fmt.Fprintln(w, "permissions and policies were not loaded: to keep them, use 'skiff backup' and 'skiff restore'")
	}
	o.expiries.print(w, o.ttl.Given())
	if o.skippedOwned > 0 {
		fmt.Fprintf(w, "skipped %d keys that only their owner can change, such as a mirror's replica\n", o.skippedOwned)
	}
}

// chooseFormat sets the format of a regular file with the extension .csv or .tsv, unless --format is
// given. Only a dump has Skiff's escapes: any other table goes to the CSV reader, which also knows
// tabs. JSON stays JSON, since dumps of 0.19.0 and earlier had it under any name.
func (o *loadOptions) chooseFormat(in io.Reader, name string) error {
	f, regular, err := regularFile(in)
	if err != nil {
		return err
	}

	extension, _ := extensionOf(name)
	isTable := extension == ".csv" || extension == ".tsv"
	if !regular || o.formatGiven || !isTable {
		return nil
	}

	text, err := cli.Gunzip(f)
	if err == nil {
		o.format.Value, err = formatOfTable(cli.NewLines(name, text, o.maxLine))
	}
	if errs.FromOS(err) { // it may not recur; the load itself reports other errors
		return err
	}

	_, err = f.Seek(0, io.SeekStart)
	return err
}

// extensionOf returns the extension of a file name in lower case, or the one before a final .gz.
func extensionOf(name string) (extension string, gzipped bool) {
	name, gzipped = strings.CutSuffix(strings.ToLower(name), ".gz")
	return filepath.Ext(name), gzipped
}

// formatOfTable returns the format of a .csv or .tsv file, by its first record.
func formatOfTable(in *cli.Lines) (format string, err error) {
	line, err := in.Next()
	isDump := isHeaderOrTrailer(line, headerPrefix)
	for err == nil && (len(line) == 0 || isHeaderOrTrailer(line, headerPrefix)) {
		line, err = in.Next()
	}

	_, notJSON := records.DecodeJSON(line)
	switch {
	case isDump && bytes.ContainsRune(line, '\t'): // a JSON dump escapes each tab
		return "tsv", err
	case isDump, notJSON == nil:
		return "jsonl", err
	}
	return "csv", err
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

// checkQuoting returns a usage error if --quoting has no effect on the chosen format.
func (o *loadOptions) checkQuoting(name string) error {
	if o.quoting.Value == quotingAuto || o.format.Value == "csv" {
		return nil
	}
	return cli.Usagef("--quoting has no effect, because %s is read as %s: if it has the header key, value, "+
		"pass --format csv, also for tabs", name, o.format.Value)
}

// describeLoad returns the content of a --resume state file for a load that has not started. It
// identifies the input and, with --resume, the cluster, so that the state file of another load is
// refused.
func describeLoad(ctx context.Context, db *skiff.DB, name string, in io.Reader, o *loadOptions) (resumeState, error) {
	state := resumeState{Input: name, Size: -1, Format: o.format.Value}
	if o.quoting.Value == quotingNone { // the other two values never read a row differently
		state.Format += " with --quoting none"
	}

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
	return fmt.Sprintf("loaded %d records, %s in %s (%.0f records/s, %s/s)", records, bytesize.Format(bytes),
		took.Round(time.Millisecond), float64(records)/seconds, bytesize.Format(int64(float64(bytes)/seconds)))
}

// resumeAdvice describes how far a failed load got, and how to continue it.
func resumeAdvice(name string, r *resumeFile, cause error) string {
	loaded := fmt.Sprintf("everything up to line %d of %s is loaded", r.state.Line, name)
	if isQuotingError(cause) {
		return loaded + "; any quoted cell there has lost its quotes, so before you switch to --quoting none, " +
			"delete the keys of such rows, and then load it again from the start"
	}
	if r.path == "" {
		return loaded + "; loading it again from the start does no harm"
	}
	return fmt.Sprintf("%s; the same command with --resume %s continues from there, "+
		"unless those lines or the size of the file change", loaded, shell.Quote(r.path))
}
