package sites

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/base/textfile"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/outbox"
)

func NewOutboxCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "outbox",
		Short: "Store events offline and forward them to the cluster",
		Long: `An outbox is a store-and-forward queue. It stores events on the local disk, and
delivers each to the cluster exactly once when there is a connection. An event's
key starts with --prefix and a timestamp, and never changes.

An outbox binds to the first cluster with disks that receives its events, and
follows one that was recovered from that. Any other cluster needs --accept.

Programs in any language POST events to 'skiff outbox serve'. Scripts use
'skiff outbox put'.`,
		Example: `  skiff outbox put --dir events --prefix sensor/ '{"temperature": 21}'
  skiff outbox flush --dir events
  skiff outbox status`,
	}
	cmd.AddCommand(newOutboxPutCmd(e), newOutboxFlushCmd(e), newOutboxStatusCmd(e), newOutboxServeCmd(e),
		newOutboxDumpCmd(e))
	return cli.AsGroup(cmd)
}

// outboxDir holds the directory of an outbox (a store-and-forward queue of events), and the client
// for the cluster that receives its events. Only one process, the holder, can have the outbox open.
type outboxDir struct {
	*cli.Client
	env          *cli.Env
	cmd          *cobra.Command
	dir          string
	skip         []string       // --skip
	first        *outbox.Status // at the command's first Open; nil before that
	keys         *cli.KeyParser
	noPrefix     bool // --no-prefix
	options      outbox.Options
	flags        *pflag.FlagSet
	waitsQuietly bool // Open does not ask the holder to finish; see waitingFile
}

// addOutboxDir adds --dir and the client flags to cmd.
func addOutboxDir(e *cli.Env, cmd *cobra.Command) *outboxDir {
	o := &outboxDir{Client: cli.NewClient(e, cmd, cli.RequestTimeout), env: e, cmd: cmd, flags: cmd.Flags()}
	o.flags.StringVar(&o.dir, "dir", "", "outbox `directory`")
	o.keys = cli.NewKeyParser(cmd)
	return o
}

// addEventFlags adds the flags of a command that accepts events.
func (o *outboxDir) addEventFlags() {
	o.flags.String("prefix", "",
		"key `prefix` of the events (default: the last one used with this directory)")
	o.flags.BoolVar(&o.noPrefix, "no-prefix", false, "store the events without a prefix")
	o.cmd.MarkFlagsMutuallyExclusive("prefix", "no-prefix")
	o.flags.Int64Var(&o.options.MaxBytes, "max-bytes", 1<<30, "maximum `bytes` of undelivered events")
	o.flags.IntVar(&o.options.MaxEvent, "max-event", 1<<20, "maximum size of an event in `bytes`")
	o.addDeliveryFlags()
}

const (
	// openTimeout is how long a command waits for the holder, the one process that has the outbox
	// open, to close it. The timeout restarts whenever another process opens the outbox. It covers
	// a flush's time slice, and the syncs of opening and closing the outbox on a slow disk.
	openTimeout = flushTimeSlice + 3*time.Second
	// openRetryInterval is the polling interval for opening the outbox. There is no way to wait for
	// a file lock with a timeout.
	openRetryInterval = 20 * time.Millisecond
	// flushTimeSlice is how long "outbox flush" keeps the outbox while other commands wait. It lets
	// the flush make progress over a slow connection.
	flushTimeSlice = 2 * time.Second
	// waitingFile exists in the directory while a command waits for the outbox. It tells the holder
	// to stop delivering, since a delivery can block for as long as a node is unresponsive.
	waitingFile = "skiff-outbox-waiting"
)

// lastOpened returns when any process last opened the outbox, or the zero time if that is unknown.
// The outbox is a goleveldb, which rewrites its file CURRENT on each open.
func (o *outboxDir) lastOpened() time.Time {
	info, err := os.Stat(filepath.Join(o.dir, "CURRENT"))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// hasWaiter reports whether another command is waiting for the outbox.
func (o *outboxDir) hasWaiter() bool {
	_, err := os.Stat(filepath.Join(o.dir, waitingFile))
	return err == nil
}

// Open opens the outbox. Only one process can have it open, so Open polls while another command
// holds it, and creates waitingFile to ask that command to finish. With create, it creates a
// missing outbox. The outbox calls connect when it needs a connection to the cluster.
func (o *outboxDir) Open(
	ctx context.Context, create bool, connect func(context.Context) (*skiff.DB, error),
) (*outbox.Outbox, error) {
	if err := checkOutboxDir(o.dir, create); err != nil {
		return nil, err
	}
	if create && (o.options.MaxBytes < 1 || o.options.MaxEvent < 1) {
		return nil, cli.Usagef("--max-bytes and --max-event have to be positive")
	}
	if err := o.parseKeys(); err != nil {
		return nil, err
	}

	logs := o.options.Logger != nil
	if !logs { // the command reports a stalled delivery and damage itself
		o.options.Logger = slog.New(slog.DiscardHandler)
	}

	box, err := o.openWhenFree(ctx, connect)
	if err == nil && o.first == nil {
		o.first = new(box.Status())
		if !logs {
			o.warnOfDamage(*o.first)
		}
	}
	return box, withWayOut(err)
}

// parseKeys copies --prefix and --skip to o.options. An omitted prefix stays nil, which means the
// last one used.
func (o *outboxDir) parseKeys() (err error) {
	if o.noPrefix {
		o.options.Prefix = []byte{}
	} else if o.flags.Changed("prefix") {
		if o.options.Prefix, err = o.keys.PrefixFlag("prefix"); err != nil {
			return err
		}
	}

	o.options.Skip = make([][]byte, len(o.skip))
	for i, arg := range o.skip {
		if o.options.Skip[i], err = o.keys.Parse(arg); err != nil {
			return err
		}
	}
	return nil
}

// checkOutboxDir validates --dir. Without create, the outbox must exist.
func checkOutboxDir(dir string, create bool) error {
	if dir == "" {
		return cli.Usagef("--dir is missing: it names the directory of the outbox")
	}
	if _, err := datadir.Abs(dir); err != nil { // before the outbox counts as missing
		return cli.Usagef("%w", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "CURRENT")); !create && errors.Is(err, os.ErrNotExist) {
		return cli.Usagef("there is no outbox in %s", dir)
	}
	return nil
}

// openWhenFree polls until no other process has the outbox open.
func (o *outboxDir) openWhenFree(
	ctx context.Context, connect func(context.Context) (*skiff.DB, error),
) (*outbox.Outbox, error) {
	waitingPath := filepath.Join(o.dir, waitingFile)
	defer func() { _ = os.Remove(waitingPath) }() // other waiters recreate it
	waitingSince := time.Now()                    // for the current holder
	holderOpened := o.lastOpened()

	for {
		box, err := outbox.Open(o.dir, connect, o.options)
		if !errors.Is(err, skiff.ErrInUse) {
			return box, err
		}

		if latest := o.lastOpened(); !latest.Equal(holderOpened) { // the holder has changed
			waitingSince = time.Now()
			holderOpened = latest
		}
		if time.Since(waitingSince) > openTimeout {
			return nil, fmt.Errorf("%w; while 'skiff outbox serve' has it open, POST events to its --http address, and GET /status there",
				err)
		}

		if !o.waitsQuietly {
			_ = os.WriteFile(waitingPath, nil, 0o600) // best effort: the holder just keeps the outbox longer
		}
		if !syncutil.Sleep(ctx, openRetryInterval) {
			return nil, ctx.Err()
		}
	}
}

// connect connects to the cluster for deliveries.
func (o *outboxDir) connect(ctx context.Context, options skiff.DialOptions) (*skiff.DB, error) {
	options, err := o.CompleteOptions(options)
	if err != nil {
		return nil, err
	}
	db, _, err := o.Client.Open(ctx, o.Nodes, options) // the outbox closes it
	return db, err
}

func newOutboxPutCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "put --dir DIR EVENT | put --dir DIR - | put --dir DIR --lines",
		Short: "Store events and print their keys",
		Long: `Store an event on the local disk, and print the key that it will have in the
cluster. The event "-" reads standard input, byte for byte. With --lines, each
line of standard input is an event, without its line ending; empty lines are
skipped. If the command fails, every event whose key it printed is stored.

No connection is needed. If there is one, the command also delivers pending
events for up to a second, unless another command is waiting for the outbox. The
next put, 'skiff outbox flush' or 'skiff outbox serve' delivers the rest.`,
		Example: `  skiff outbox put --dir events --prefix sensor/ '{"temperature": 21}'
  skiff outbox put --dir events --lines <measurements.jsonl`,
		Args: cobra.MaximumNArgs(1),
	}

	o := addOutboxDir(e, cmd)
	o.addEventFlags()
	lines := cmd.Flags().Bool("lines", false, "store each line of standard input as an event")

	cmd.RunE = cli.Formats{"raw", "table", "hex", "json", "jsonl"}.Run(func(
		cmd *cobra.Command, args []string, format string,
	) error {
		if *lines == (len(args) == 1) { // both or neither
			return cli.Usagef("give the event as an argument, as - for standard input, or events with --lines")
		}
		if format == "json" && !*lines {
			format = "jsonl" // one object, not an array
		}
		if _, err := o.CompleteOptions(skiff.DialOptions{}); err != nil { // validates the flags
			return err
		}

		// A failed connection attempt cancels onlineCtx, so that deliverSome gives up at once.
		onlineCtx, markOffline := context.WithCancelCause(cmd.Context())
		defer markOffline(nil)
		box, err := o.Open(cmd.Context(), true, func(ctx context.Context) (*skiff.DB, error) {
			ctx, cancel := context.WithTimeout(ctx, putDeliveryTime)
			defer cancel()
			// does not wait for nodes that are down
			db, err := o.connect(ctx, skiff.DialOptions{RequestTimeout: 10 * time.Millisecond})
			if err != nil {
				markOffline(err)
			}
			return db, err
		})
		if err != nil {
			return err
		}

		p := &eventPutter{box, cli.NewRecordWriter(e.Stdout, format)}
		if *lines {
			err = p.putLines(cmd.Context(), e, o.options.MaxEvent)
		} else {
			err = p.putValue(cmd.Context(), e, args)
		}
		err = errors.Join(err, p.out.Close())

		if len(o.Nodes) > 0 {
			if reason := o.deliverSome(onlineCtx, box); reason != nil && !cli.WantsJSON(cmd) {
				fmt.Fprintf(e.Stderr, "skiff: stored, and not delivered yet: %s\n",
					strings.Join(cli.Messages(reason), "; "))
			}
		}

		err = errors.Join(err, box.Close())
		if lost := o.lostEvents(box); lost != nil { // not an error: the caller would put its event again
			cli.Warn(e, cmd, "%v", lost)
		}
		return err
	})
	return cmd
}

// putDeliveryTime is how long "outbox put" spends delivering events.
const putDeliveryTime = time.Second

// deliverSome delivers events for up to putDeliveryTime. It stops early if another command waits
// for the outbox, or if ctx is canceled because there is no connection. It returns the reason why
// delivery is stalled, unless the cluster is simply unreachable.
func (o *outboxDir) deliverSome(ctx context.Context, box *outbox.Outbox) error {
	for begun := time.Now(); time.Since(begun) < putDeliveryTime && ctx.Err() == nil && !o.hasWaiter(); {
		// Flush in short steps, to notice a waiting command soon.
		flushCtx, cancel := context.WithTimeout(ctx, openRetryInterval)
		err := box.Flush(flushCtx)
		cancel()
		if err == nil {
			return nil
		}
	}

	reason := cmp.Or(context.Cause(ctx), box.Status().Trouble) // Trouble: why delivery is stalled
	if errors.Is(reason, skiff.ErrUnreachable) || errors.Is(reason, context.Canceled) {
		return nil
	}
	return withWayOut(reason)
}

// eventPutter stores events, and prints their keys.
type eventPutter struct {
	box *outbox.Outbox
	out *cli.RecordWriter
}

// put stores one event, and prints its key.
func (p *eventPutter) put(ctx context.Context, event []byte) error {
	if len(event) == 0 {
		return cli.Usagef("the event is empty")
	}
	key, err := p.box.Put(ctx, event)
	if err != nil {
		return err
	}
	return p.out.Write(records.Record{Key: key, KeyOnly: true})
}

// putValue stores the event in args, or standard input for "-".
func (p *eventPutter) putValue(ctx context.Context, e *cli.Env, args []string) error {
	event, err := cli.ReadValue(ctx, e, args, "", false)
	if err != nil {
		return err
	}
	return p.put(ctx, event)
}

// putLines stores each non-empty line of standard input as an event. maxEvent is the size limit of
// an event in bytes.
func (p *eventPutter) putLines(ctx context.Context, e *cli.Env, maxEvent int) error {
	in, err := cli.OpenInput(ctx, e, "-")
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }()

	// The loop only collects lines in r.events. r stores them before each read of the input.
	r := &lineStorer{eventPutter: p, ctx: ctx, in: in}
	lines := cli.NewLines(cli.InputName("-"), r, maxEvent+len("\r\n")+1)
	for {
		line, err := lines.Next()
		switch {
		case err != nil: // including io.EOF
			r.storePending()
			if r.err != nil {
				err = r.err
			}
			if err == io.EOF { // an error of the outbox can wrap io.EOF
				return nil
			}
			return err
		case len(line) > 0:
			if textfile.HasBareCR(line) {
				lines.Warn(e.Stderr, "stored as one event; "+textfile.ErrBareCR.Error())
			}
			r.events = append(r.events, slices.Clone(line))
			r.numbers = append(r.numbers, lines.Number)
		}
	}
}

// lineStorer is an io.Reader that stores the lines parsed so far before each read of its input.
// Lines that arrive together thus share one fsync, and a producer can wait for their keys before it
// writes more.
type lineStorer struct {
	*eventPutter
	ctx     context.Context
	in      io.Reader
	events  [][]byte // lines that are parsed, but not stored yet
	numbers []int64  // line numbers of events
	err     error    // the first error; nothing is stored after it
}

func (r *lineStorer) Read(b []byte) (int, error) {
	r.storePending()
	if r.err != nil {
		return 0, r.err
	}

	n, err := r.in.Read(b)
	if !errors.Is(err, io.EOF) {
		r.err = err
	}
	return n, err
}

// storePending stores r.events in the outbox, and prints their keys. It records a failure in r.err.
func (r *lineStorer) storePending() {
	if r.err != nil || len(r.events) == 0 {
		return
	}
	keys, err := r.box.PutAll(r.ctx, r.events...)
	if err != nil {
		// keys has one element per stored event, so the next event is the one that failed.
		r.err = cli.AtLine(cli.InputName("-"), r.numbers[len(keys)], err)
	}

	for _, key := range keys {
		r.err = cmp.Or(r.err, r.out.Write(records.Record{Key: key, KeyOnly: true}))
	}
	r.err = cmp.Or(r.err, r.out.Flush())
	r.events, r.numbers = nil, nil
}

func newOutboxFlushCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "flush --dir DIR",
		Short: "Deliver all pending events",
		Long: `Deliver all pending events in a directory, then exit. The command fails if there
is no connection or the cluster refuses an event. The remaining events stay in
the outbox. It also fails, after delivering the others, if events were lost in a
damaged file, or if it finds that the cluster has lost delivered ones.`,
		Example: `  skiff outbox flush --dir events`,
		Args:    cobra.NoArgs,
	}

	o := addOutboxDir(e, cmd)
	o.addDeliveryFlags()
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := o.Check(); err != nil {
			return err
		}
		o.waitsQuietly = true // a flush does not interrupt a command that has the outbox open
		return o.flush(cmd.Context(), e)
	}
	return cmd
}

// flush delivers all events, or stops at the first error. While other commands wait for the outbox,
// it closes the outbox after each flushTimeSlice, so that they can open it.
func (o *outboxDir) flush(ctx context.Context, e *cli.Env) error {
	var dialingSince time.Time // when the current connection attempts started; zero after a success
	connect := func(ctx context.Context) (*skiff.DB, error) {
		defer o.ReportWaiting(strings.Join(o.Nodes, ", "))()
		if dialingSince.IsZero() {
			dialingSince = time.Now()
		}
		ctx, cancel := context.WithDeadline(ctx, dialingSince.Add(o.Timeout)) // the deadline spans interrupted attempts
		defer cancel()
		db, err := o.connect(ctx, skiff.DialOptions{})
		if err == nil {
			dialingSince = time.Time{}
		}
		return db, err
	}

	for {
		box, err := o.Open(ctx, false, connect)
		if err != nil {
			return err
		}
		complete, err := o.deliverAll(ctx, e, box)
		if err = errors.Join(withWayOut(err), box.Close()); complete || err != nil {
			return errors.Join(err, o.lostEvents(box))
		}
		if !syncutil.Sleep(ctx, 5*openRetryInterval) { // let the waiters open the outbox first
			return ctx.Err()
		}
	}
}

// deliverAll delivers all events. It stops early after an error, or if another command is waiting
// and flushTimeSlice has passed. complete is true if no event is left, and also if ctx is done.
func (o *outboxDir) deliverAll(ctx context.Context, e *cli.Env, box *outbox.Outbox) (complete bool, err error) {
	bar := cli.NewProgress(e.Stderr, -1)
	defer bar.Done()
	totalBytes := box.Status().Bytes
	begun := time.Now()
	for {
		// Flush in short steps, to update the bar and to notice a waiting command.
		flushCtx, cancel := context.WithTimeout(ctx, cli.ProgressInterval)
		err := box.Flush(flushCtx)
		cancel()
		if err == nil || ctx.Err() != nil {
			return true, err
		}

		s := box.Status()
		// Trouble is the error that stalls delivery. It is nil if the step has merely timed out.
		if s.Trouble != nil || o.hasWaiter() && time.Since(begun) > flushTimeSlice {
			return false, s.Trouble
		}
		bar.Show(totalBytes-s.Bytes, totalBytes)
	}
}

func newOutboxStatusCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status [--dir DIR]",
		Short: "List outboxes and their pending events",
		Long: `List the outboxes that have delivered events to the cluster. UNTIL is the time,
by the outbox's own clock, up to which all its events are delivered. PENDING is
its backlog when it last REPORTED. A running, connected outbox reports every
minute.

--dir shows the pending events of a local outbox instead, and needs no
connection.`,
		Example: `  skiff outbox status --prefix sensor/
  skiff outbox status --dir events`,
		Args: cobra.NoArgs,
	}

	o := addOutboxDir(e, cmd)
	cmd.Flags().String("prefix", "", "list only outboxes whose prefix starts with this `prefix`")

	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		if o.dir != "" {
			if err := cli.RefuseFlags(cmd, "--dir", "prefix"); err != nil {
				return err
			}
			return o.printState(cmd.Context(), e, format)
		}

		prefix, err := o.keys.PrefixFlag("prefix")
		if err != nil {
			return err
		}
		return o.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			all, err := outbox.List(ctx, db, prefix)
			if err != nil {
				return err
			}

			rows := make([]OutboxRow, len(all))
			for i, info := range all {
				rows[i] = OutboxRow{Name: info.Name, Pending: info.Pending, Until: info.Until, Reported: info.Reported}
				rows[i].Prefix, rows[i].PrefixB64 = textOrBinary(info.Prefix)
			}
			return cli.PrintRows(e.Stdout, format, rows, "PREFIX\tNAME\tPENDING\tUNTIL\tREPORTED",
				func(r OutboxRow) string {
					return fmt.Sprintf("%q\t%s\t%d\t%s\t%s",
						contentOf(r.Prefix, r.PrefixB64), r.Name, r.Pending,
						r.Until.Local().Format(time.DateTime), r.Reported.Local().Format(time.DateTime))
				})
		})
	})
	return cmd
}

// OutboxRow is a line of "outbox status".
type OutboxRow struct {
	Prefix    *string   `json:"prefix,omitempty"`
	PrefixB64 []byte    `json:"prefix_b64,omitempty"` // replaces a Prefix that is not UTF-8
	Name      string    `json:"name"`
	Pending   int64     `json:"pending"`
	Until     time.Time `json:"until"` // all events up to this time are delivered
	Reported  time.Time `json:"reported"`
}

// OutboxState is the output of "outbox status --dir", and the response of "outbox serve" at
// /status.
type OutboxState struct {
	Pending int64      `json:"pending"`
	Bytes   int64      `json:"bytes"`
	Oldest  *time.Time `json:"oldest"`  // nil if no event is pending
	Trouble string     `json:"trouble"` // why delivery is stalled, or ""

	Lost    int64  `json:"lost,omitempty"`    // see outbox.Status
	Damaged string `json:"damaged,omitempty"` // see outbox.Status
}

func stateOfOutbox(box *outbox.Outbox) OutboxState {
	s := box.Status()
	state := OutboxState{Pending: s.Pending, Bytes: s.Bytes, Lost: s.Lost, Damaged: s.Damaged}
	if !s.Oldest.IsZero() {
		state.Oldest = &s.Oldest
	}
	if s.Trouble != nil {
		state.Trouble = strings.Join(cli.Messages(s.Trouble), "; ")
	}
	return state
}

// printState prints the backlog of the local outbox, without delivering events.
func (o *outboxDir) printState(ctx context.Context, e *cli.Env, format string) error {
	// The connect function never connects, so no event is delivered.
	box, err := o.Open(ctx, false, func(ctx context.Context) (*skiff.DB, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	if err != nil {
		return err
	}
	state := stateOfOutbox(box)
	if err := box.Close(); err != nil {
		return err
	}

	if format != "table" {
		return cli.PrintJSON(e.Stdout, state)
	}
	return cli.PrintRows(e.Stdout, format, []OutboxState{state}, "PENDING\tBYTES\tOLDEST", func(s OutboxState) string {
		oldest := "-"
		if s.Oldest != nil {
			oldest = s.Oldest.Local().Format(time.DateTime)
		}
		return strconv.FormatInt(s.Pending, 10) + "\t" + strconv.FormatInt(s.Bytes, 10) + "\t" + oldest
	})
}
