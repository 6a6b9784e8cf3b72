package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// RequestTimeout is the usual default of --timeout.
const RequestTimeout = 10 * time.Second

// Client holds the connection settings of a command, and connects it to a running cluster.
type Client struct {
	Open          Opener
	Nodes         []string
	Timeout       time.Duration
	consistency   Choice
	commit        []string // values of --commit, see NewWriter
	TLS           skiff.TLS
	TokenFile     string
	pipeTokens    *sync.Map // by name of the pipe, see AccessToken; copies of the client share it
	getenv        func(string) string
	reportWaiting func(waitsFor string) // called if connecting takes more than a second

	defaultTimeout time.Duration // default of --timeout, see Dial
	wantsJSON      func() bool   // whether the command prints JSON
	oneWrite       bool          // each Request is a single write, see NewWriter
	defaultLimits  bool          // see UseDefaultLimits
}

// NewClient returns a client, and adds its flags to cmd. timeout is the default of --timeout.
func NewClient(e *Env, cmd *cobra.Command, timeout time.Duration) *Client {
	c := BareClient(e, cmd)
	c.defaultTimeout = timeout
	AddList(cmd.Flags(), &c.Nodes, "node", "n", "`addresses` of nodes; also SKIFF_NODES")
	cmd.Flags().DurationVar(&c.Timeout, "timeout", timeout, "request timeout")
	AddTLSFlags(cmd.Flags(), &c.TLS)
	cmd.Flags().StringVar(&c.TokenFile, "token-file", "",
		"`file` with an access token; it overrides a certificate's permissions")
	return c
}

// BareClient returns a client for cmd without adding any flags.
func BareClient(e *Env, cmd *cobra.Command) *Client {
	wantsJSON := func() bool { return WantsJSON(cmd) }
	reportWaiting := func(waitsFor string) {
		if !wantsJSON() { // with JSON output, stderr must contain only JSON errors
			fmt.Fprintf(e.Stderr, "skiff: waiting for %s\n", waitsFor)
		}
	}
	return &Client{
		Open:          e.Open,
		pipeTokens:    new(sync.Map),
		getenv:        e.Getenv,
		wantsJSON:     wantsJSON,
		reportWaiting: reportWaiting,
	}
}

// NewReader returns a client for a command that reads keys, and adds its flags to cmd, including
// --consistency.
func NewReader(e *Env, cmd *cobra.Command) *Client {
	c := NewClient(e, cmd, RequestTimeout)
	c.consistency.Words = []string{"linearizable", "lease", "stale"}
	cmd.Flags().Var(&c.consistency, "consistency", "read consistency (default linearizable)")
	return c
}

// NewWriter returns a client for a command that writes keys, and adds its flags to cmd, including
// --commit. Each [Client.Request] on this client must write keys at most once, so that a failure
// can be reported as "not applied".
func NewWriter(e *Env, cmd *cobra.Command) *Client {
	c := NewClient(e, cmd, RequestTimeout)
	c.oneWrite = true
	cmd.Flags().StringArrayVar(&c.commit, "commit", nil,
		"wait until the write is replicated to this `level`: quorum, all (voters), zones=N, regions=N, or member addresses (default quorum)")
	return c
}

// UseDefaultLimits makes the client apply the default size limits. Otherwise only the node's limits
// apply, which its program may have raised.
func (c *Client) UseDefaultLimits() { c.defaultLimits = true }

// withCommitLevel returns a handle of db whose writes wait for the replicas that --commit names.
// The flag takes one level (quorum, all, zones=N or regions=N), and addresses of members that must
// have the write too.
func (c *Client) withCommitLevel(db *skiff.DB) (*skiff.DB, error) {
	words := commitWords(c.commit)
	if len(c.commit) > 0 && len(words) == 0 {
		return nil, Usagef("--commit is empty: give it a value, or leave it out")
	}

	level := skiff.CommitQuorum
	var members []string
	for _, word := range words {
		domain, number, _ := strings.Cut(word, "=")
		levelFor := map[string]func(int) skiff.CommitLevel{
			"zones":   skiff.CommitZones,
			"regions": skiff.CommitRegions,
		}[domain]
		if level != skiff.CommitQuorum && (word == "all" || word == "quorum" || levelFor != nil) {
			return nil, Usagef("--commit has two levels")
		}

		switch {
		case word == "quorum":
		case word == "all":
			level = skiff.CommitAll
		case levelFor != nil:
			n, err := strconv.Atoi(number)
			if err != nil || n < 1 {
				return nil, Usagef("--commit %s: %q is not a valid number of %s", word, number, domain)
			}
			level = levelFor(n)
		case !strings.Contains(word, ":") && !strings.HasPrefix(word, "/"): // not an address
			return nil, Usagef("--commit %s: want quorum, all, zones=N, regions=N, or addresses of members", word)
		default:
			members = append(members, word)
		}
	}
	return db.WithCommit(level, members...), nil
}

// commitWords splits the values of --commit. Unlike in address lists, a comma is always a
// separator, because a level can follow the path of a unix socket.
func commitWords(values []string) (words []string) {
	for part := range strings.SplitSeq(strings.Join(values, ","), ",") {
		words = append(words, address.Split(part)...)
	}
	return words
}

// Request connects and runs do, both within the timeout. On a client from [NewWriter], it marks an
// error that proves that nothing was written, so that the error summary can say so.
func (c *Client) Request(ctx context.Context, do func(context.Context, *skiff.DB) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	connected := false
	err := c.Session(ctx, func(db *skiff.DB) error {
		connected = true
		return do(ctx, db.WithContext(ctx))
	})

	if c.oneWrite && err != nil && (!connected || wasNotApplied(err)) {
		return &notAppliedError{err}
	}
	return err
}

// wasNotApplied reports whether err proves that a write had no effect. An error can match several
// sentinels, so it must also not say that the write was applied (ErrNotEverywhere) or may have
// been.
func wasNotApplied(err error) bool {
	return matchesAny(skiff.ErrNotApplied, skiff.ErrRejected)(err) &&
		!matchesAny(skiff.ErrUnknownOutcome, skiff.ErrNotEverywhere)(err)
}

// Session connects and runs do, with no overall deadline. The timeout applies to connecting, and to
// each database call without a context, such as Put. Calls that take a context have only that
// context's deadline.
func (c *Client) Session(ctx context.Context, do func(*skiff.DB) error) error {
	if err := c.Check(); err != nil {
		return err
	}
	return c.Dial(ctx, c.Nodes, skiff.DialOptions{}, do)
}

// Check returns a usage error if no node is given or the timeout is not positive. Commands call it
// before they read their input, to fail early.
func (c *Client) Check() error {
	switch {
	case len(c.Nodes) == 0:
		return Usagef("no node is named: use --node or SKIFF_NODES")
	case c.Timeout <= 0:
		return Usagef("--timeout %v is not positive", c.Timeout)
	}
	return nil
}

// DialPinned runs do with a connection to one node, without failover to other members. To fail fast
// if the node is down, it sets a request timeout of only 10 ms, so do must pass its own context to
// each call.
func (c *Client) DialPinned(ctx context.Context, node string, do func(*skiff.DB) error) error {
	return c.Dial(ctx, []string{node}, PinnedOptions(), do)
}

// PinnedOptions returns the options of [Client.DialPinned].
func PinnedOptions() skiff.DialOptions {
	return skiff.DialOptions{Pin: true, RequestTimeout: 10 * time.Millisecond}
}

// Dial connects to the first node that responds, and runs do with a handle that applies
// --consistency and --commit. While no node is reachable, Dial keeps trying until the timeout, and
// prints a notice after one second. If do fails with ErrNoLeader, Dial adds the status of the
// voters to the error, for its summary line.
func (c *Client) Dial(ctx context.Context, nodes []string, o skiff.DialOptions, do func(*skiff.DB) error) error {
	o, err := c.CompleteOptions(o)
	if err != nil {
		return err
	}

	dialTimeout := c.Timeout
	if dialTimeout == c.defaultTimeout { // a default of minutes is too long for a wrong address
		dialTimeout = min(dialTimeout, RequestTimeout)
	}
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	stopNotice := func() {}
	if !o.Pin { // no notice if pinned: other nodes have already responded
		stopNotice = c.ReportWaiting(strings.Join(nodes, ", "))
	}
	db, release, err := c.Open(dialCtx, nodes, o)
	stopNotice()
	cancel()
	if err != nil {
		return err
	}
	defer release()

	switch c.consistency.Value {
	case "lease":
		db = db.WithConsistency(skiff.LeaseReads)
	case "stale":
		db = db.WithConsistency(skiff.StaleReads)
	}
	if db, err = c.withCommitLevel(db); err != nil {
		return err
	}

	err = do(db)
	if o.Pin || c.wantsJSON() { // a single-node request, or JSON, which has no summary line
		return err
	}
	return withVoters(ctx, db, c.Timeout, err)
}

// CompleteOptions returns o with the TLS settings and the token from the flags. If o has no request
// timeout, it gets the value of --timeout. It gets the highest size limits, so that the node
// decides.
func (c *Client) CompleteOptions(o skiff.DialOptions) (skiff.DialOptions, error) {
	token, err := c.AccessToken()
	if err != nil {
		return o, err
	}

	if t := c.TLS; token == "" && t.CAFile != "" && t.SecretFile+t.CertFile+t.KeyFile == "" {
		return o, Usagef("--token-file (SKIFF_TOKEN) is missing; a client with a certificate sets --tls-cert instead")
	}

	o.TLS, err = TLSOptions(&c.TLS, token)
	if isRegularFile(c.TokenFile) {
		o.TokenFile = c.TokenFile
	} else {
		o.Token = token
	}
	o.RequestTimeout = cmp.Or(o.RequestTimeout, c.Timeout)
	if !c.defaultLimits {
		o = WithHighestLimits(o)
	}
	return o, err
}

// highestLimit is the most that a size limit can be; see [skiff.Limits].
const highestLimit = 32 << 20

// WithHighestLimits returns o with the highest size limits, so that only the node's limits apply.
func WithHighestLimits(o skiff.DialOptions) skiff.DialOptions {
	o.MaxKeySize = highestLimit
	o.MaxValueSize = highestLimit
	o.MaxBatchSize = highestLimit
	o.MaxReadSet = highestLimit
	return o
}

// ReportWaiting prints a "waiting for" notice after one second, unless stop is called first.
func (c *Client) ReportWaiting(nodes string) (stop func()) {
	stopped := make(chan struct{})
	var reporting sync.WaitGroup
	reporting.Go(func() {
		select {
		case <-time.After(time.Second):
			c.reportWaiting(nodes)
		case <-stopped:
		}
	})
	return func() { close(stopped); reporting.Wait() }
}

// AccessToken returns the access token from --token-file or SKIFF_TOKEN. No flag takes the token
// itself, because other users can see the arguments of a process.
//
// A regular file is read for each connection, so that its token can be rotated. A pipe, as from
// <(command), has its content only once.
func (c *Client) AccessToken() (string, error) {
	if c.TokenFile == "" {
		return strings.TrimSpace(c.getenv("SKIFF_TOKEN")), nil
	}

	read := func() (string, error) { return ReadToken("--token-file", c.TokenFile) }
	if info, err := os.Stat(c.TokenFile); err != nil || info.Mode().IsRegular() {
		return read()
	}
	readOnce, _ := c.pipeTokens.LoadOrStore(c.TokenFile, sync.OnceValues(read))
	return readOnce.(func() (string, error))()
}

func isRegularFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

// ReadToken returns the token in the named file. flag is used in the error message. That omits the
// name of a file that cannot be opened, which may be a token of any format.
func ReadToken(flag, name string) (string, error) {
	content, err := readText(name)
	if failure, ok := errors.AsType[*fs.PathError](err); ok {
		return "", fmt.Errorf("%s: %w; it takes the name of a file that has the token", flag, failure.Err)
	}

	token := strings.TrimSpace(string(content))
	if err == nil && token == "" {
		err = Usagef("%s %s is empty", flag, name)
	}
	return token, err
}

// NodeStats returns the statistics of one node.
func (c *Client) NodeStats(ctx context.Context, node string) (skiff.Stats, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var stats skiff.Stats
	err := c.DialPinned(ctx, node, func(db *skiff.DB) (err error) {
		stats, err = db.NodeStats(ctx)
		return err
	})
	return stats, err
}

// AnyNodeStats returns the statistics of whichever node the client connects to.
func (c *Client) AnyNodeStats(ctx context.Context) (skiff.Stats, error) {
	var stats skiff.Stats
	err := c.Request(ctx, func(ctx context.Context, db *skiff.DB) (err error) {
		stats, err = db.NodeStats(ctx)
		return err
	})
	return stats, err
}

// MemberStats returns the statistics of a node that knows the cluster's members, so Peers is not
// empty. It is for commands that work on all members.
func (c *Client) MemberStats(ctx context.Context) (stats skiff.Stats, err error) {
	err = c.Request(ctx, func(ctx context.Context, db *skiff.DB) error {
		for {
			if stats, err = db.NodeStats(ctx); err != nil || len(stats.Peers) > 0 {
				return err
			}
			if _, err := db.Cluster().Peers(ctx); err != nil { // fails over to a node that knows the members
				return err
			}
		}
	})
	return stats, err
}

// Cluster is like Request, but passes do the cluster's administration API.
func (c *Client) Cluster(ctx context.Context, do func(context.Context, skiff.Cluster) error) error {
	return c.Request(ctx, func(ctx context.Context, db *skiff.DB) error { return do(ctx, db.Cluster()) })
}

// WithTLS returns a copy of c that uses the TLS settings o and no access token. If o is nil, it
// returns c.
func (c *Client) WithTLS(o *skiff.TLS) *Client {
	if o == nil {
		return c
	}
	other := *c
	other.TLS = *o
	other.TokenFile = ""
	other.getenv = func(string) string { return "" } // hides SKIFF_TOKEN
	return &other
}
