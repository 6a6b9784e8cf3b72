package skiff

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
)

// DialOptions configures a client. Fields without a comment mean the same as in [Options]. The zero
// value of each field selects the same default as there.
type DialOptions struct {
	// Discover finds nodes in addition to the addresses passed to Dial, which may then be empty.
	// The client also calls it whenever all known members are unreachable.
	Discover Discoverer

	Transport Transport
	TLS       *TLS // CertFile and KeyFile may be empty with Token or TokenFile

	// Token is an access token, which authenticates the client as a role without a certificate; see
	// [Cluster.NewToken]. It requires TLS, and takes precedence over any certificate or secret.
	//
	// A token of a cluster with a [TLS.SecretFile] carries the fingerprint of the cluster's CA. With
	// such a token, leave TLS nil: the client uses TLS, and verifies the node before it sends the token.
	// The fingerprint takes precedence over a SecretFile, but not over a CAFile.
	Token string

	// TokenFile names a file with the access token, instead of Token. It is read again for each
	// connection, so a token can be rotated without a restart. Connections with the previous token
	// close within 30 s, and reconnect; their open snapshots and iterators fail with [ErrViewLost].
	// While the file has no usable token, the previous one is used.
	TokenFile string

	// RPCTimeout is as in [Options]. If a node does not respond to a request for about this long,
	// the client fails over to another node.
	RPCTimeout time.Duration

	// RequestTimeout is as in [Options]. Dial also waits about this long for a node that is
	// starting or unresponsive.
	RequestTimeout time.Duration

	// RetryWait doubles only up to 4 times this value, because clients do not see elections. Without a
	// RetryCount, the first retry does not wait.
	RetryWait  time.Duration
	RetryCount int

	// InactivityTimeout is the time after which an idle connection is closed. It is reopened on
	// demand. Connections with open snapshots, iterators or transactions are not idle.
	InactivityTimeout time.Duration

	// Pin restricts the client to the given addresses. It does not learn the addresses of other
	// members, and sends writes through its current node instead of directly to the leader. Use it
	// if the members' advertised addresses are unreachable, or to inspect one node.
	Pin bool

	MaxKeySize, MaxValueSize, MaxBatchSize, MaxReadSet int

	// Logger receives warnings about API misuse, such as leaked iterators. Default: [slog.Default].
	Logger *slog.Logger
}

// Dial connects to a cluster as a client, from a process that is not a member. It needs the address
// of one live node. The client learns the other members from that node, and follows membership
// changes. Dial tries the addresses in order, with a short delay between attempts, and uses the
// first node that responds. If that node has no member list yet, for example while it receives its
// first snapshot, Dial prefers another address or the leader.
//
// Reads go to the connected node. Writes go to the leader, or to the connected node if the leader
// is unreachable. The client fails over to another node, and retries its requests there, if its
// node is lost, is unresponsive, has no leader for about the duration of an election, or lags far
// behind. A write is still applied at most once. If its reads take 10 ms or more, and another node
// answers three times faster, the client moves there; such a move never makes a stale read older.
//
// Snapshots, iterators and transactions are bound to one node. If that node is lost, they fail with
// [ErrViewLost] and must be reopened; [DB.Update] and [DB.View] do that automatically. A node that
// stops gracefully waits for the recent ones; see [Node.Stop].
// They also fail after they have been idle for the node's [Timing.ViewTimeout], 5 minutes by
// default. An iterator fetches up to 1 MiB of pairs at a time, and prefetches during long scans.
//
// Dial retries while an address has no listener, its name does not resolve, or the node is starting
// or unresponsive, so a program can start before its database. It retries until ctx is done, but
// starts no new attempt after [DialOptions.RequestTimeout]. Dial fails immediately if a node
// rejects the client, for example because of its certificate, or if the process at an address has
// no node of the group.
//
// ctx applies to the initial connection only. If no node is usable, the error lists the reason for
// each address. The caller must close the DB.
func Dial(ctx context.Context, addresses []string, o DialOptions) (*DB, error) {
	if err := o.readToken(); err != nil {
		return nil, err
	}
	opts, canonical, err := o.toOptions(addresses)
	if err != nil {
		return nil, err
	}

	security, err := o.layer()
	if err != nil {
		return nil, &Error{Op: "dial", Err: err}
	}

	group := ""
	if len(canonical) > 0 {
		_, group = address.SplitGroup(canonical[0])
	}

	var db *DB
	c := client.New(client.Config{
		Nodes:       canonical,
		Discover:    addressFinder(o.Discover, group),
		Pinned:      o.Pin,
		Transport:   opts.Transport,
		Security:    security,
		Timeout:     opts.RPCTimeout,
		Idle:        opts.InactivityTimeout,
		WaitTimeout: opts.RequestTimeout,
		RetryWait:   opts.RetryWait,
		RetryCount:  opts.RetryCount,

		AwaitMinLevel: func(ctx context.Context) error { return db.awaitMinLevel(ctx) },
	})
	if err := c.Connect(ctx); err != nil {
		c.Close()
		return nil, &Error{Op: "dial", Err: errs.ExplainTimeout(errs.MatchContext(ctx, err), errs.ThisProcess)}
	}

	warn := func(err error, msg string, args ...any) { opts.Logger.Warn(msg, append(args, "err", err)...) }
	db = newDB(&remote{Client: c, security: security}, newSharedState(warn, c.Go), opts)
	return db, nil
}

// readToken sets Token from TokenFile, if there is one.
func (o *DialOptions) readToken() (err error) {
	switch {
	case o.TokenFile == "":
		return nil
	case o.Token != "":
		return &OptionError{"TokenFile", "cannot be combined with a literal access token; set only one of them"}
	}

	if o.Token, err = secure.ReadToken(o.TokenFile); err != nil {
		return &Error{Op: "dial", Err: fmt.Errorf("read TokenFile (--token-file): %w", err)}
	}
	return nil
}

// layer returns the layer that secures the client's connections, or nil without TLS.
func (o DialOptions) layer() (*secure.Layer, error) {
	if o.Token == "" {
		return o.TLS.layer()
	}
	return secure.NewWithToken(secure.Config(*cmp.Or(o.TLS, &TLS{})), o.Token, o.TokenFile)
}

// toOptions converts the options to a node's Options, fills in the defaults, and validates them. It
// also returns the canonical addresses without duplicates.
func (o DialOptions) toOptions(addresses []string) (Options, []string, error) {
	if err := o.checkToken(); err != nil {
		return Options{}, nil, err
	}

	canonical, err := canonicalInOneGroup(addresses)
	if err != nil {
		return Options{}, nil, err
	}
	if len(canonical) == 0 && o.Discover == nil {
		return Options{}, nil, &OptionError{"addresses", "is empty; name at least one node, or set Discover"}
	}
	if err := checkDiscoverer(o.Discover, o.effectiveTLS()); err != nil {
		return Options{}, nil, err
	}

	opts := o.nodeOptions(addresses)
	opts.Peers = canonical
	tokenOnly := o.Token != "" && o.TLS != nil && o.TLS.CertFile == "" && o.TLS.KeyFile == ""
	if tokenOnly {
		opts.TLS = nil // skips TLS.validate: a client with a token needs no certificate
	}
	err = opts.validate()
	opts.TLS = o.TLS
	return opts, canonical, err
}

// checkToken returns an error if the token is unusable or missing, or if it could reach anyone but a
// verified node.
func (o DialOptions) checkToken() error {
	if err := secure.CheckFormat(o.Token); err != nil {
		return &OptionError{"Token", err.Error()}
	}

	switch t := o.effectiveTLS(); {
	case o.Token != "" && (t == nil || t.AllowPlain):
		return &OptionError{"Token", "needs TLS without AllowPlain, since it would be sent in plain text"}
	case o.Token == "" && t != nil && t.CAFile != "" && t.SecretFile+t.CertFile+t.KeyFile == "":
		return &OptionError{"Token", "is empty; set an access token, or a client certificate in TLS.CertFile"}
	}
	return nil
}

// effectiveTLS describes how the client verifies nodes, for validation. A token's fingerprint acts
// like a CA whose members share a name.
func (o DialOptions) effectiveTLS() *TLS {
	if o.TLS == nil && secure.HasFingerprint(o.Token) {
		return &TLS{MemberName: secure.SecretMemberName}
	}
	return o.TLS
}

// nodeOptions returns the options as those of a node, with the defaults filled in.
func (o DialOptions) nodeOptions(addresses []string) Options {
	// InMemory and the loopback address are placeholders that let a node's validation pass.
	return Options{
		InMemory:          true,
		Peers:             addresses,
		Transport:         o.Transport,
		TLS:               o.TLS,
		RPCTimeout:        o.RPCTimeout,
		InactivityTimeout: o.InactivityTimeout,
		RetryWait:         o.RetryWait,
		RetryCount:        o.RetryCount,
		RequestTimeout:    o.RequestTimeout,
		Logger:            o.Logger,
		MaxKeySize:        o.MaxKeySize,
		MaxValueSize:      o.MaxValueSize,
		MaxBatchSize:      o.MaxBatchSize,
		MaxReadSet:        o.MaxReadSet,
	}.withDefaults("/ip4/127.0.0.1/tcp/0")
}

// canonicalInOneGroup returns Dial's addresses in canonical form, without empty ones and duplicates.
// All must name the same group.
func canonicalInOneGroup(addresses []string) ([]string, error) {
	canonical := make([]string, 0, len(addresses))
	for i, a := range addresses {
		if a == "" {
			continue
		}

		field := fmt.Sprintf("addresses[%d]", i)
		c, err := address.Canonical(a)
		if err != nil {
			return nil, &OptionError{field, err.Error()}
		}

		if len(canonical) > 0 {
			_, group := address.SplitGroup(c)
			if _, firstGroup := address.SplitGroup(canonical[0]); group != firstGroup {
				return nil, &OptionError{field,
					fmt.Sprintf("%s is not in the same group as %s; each group is a separate database", a, canonical[0])}
			}
		}

		if !slices.Contains(canonical, c) {
			canonical = append(canonical, c)
		}
	}
	return canonical, nil
}
