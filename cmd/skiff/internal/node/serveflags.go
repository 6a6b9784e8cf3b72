package node

import (
	"cmp"
	"log/slog"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/internal/addon/sources"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// serveFlags holds the flags of "skiff serve".
type serveFlags struct {
	set                         *pflag.FlagSet
	options                     skiff.Options // Join still includes the discovery sources
	tls                         skiff.TLS
	groups                      []string
	trusted                     trustedGroups
	events, insecure            bool
	logStore, logLevel, survive cli.Choice
	http                        *daemon.HTTPOptions
	api                         *daemon.APIOptions
}

func addServeFlags(flags *pflag.FlagSet) *serveFlags {
	f := &serveFlags{
		set:      flags,
		http:     daemon.AddHTTPFlags(flags),
		api:      daemon.AddAPIFlags(flags),
		logStore: cli.Choice{Words: []string{string(skiff.LogStoreBolt), string(skiff.LogStoreWAL)}},
		logLevel: cli.Choice{Value: "info", Words: []string{"debug", "info", "warn", "error"}},
		survive:  cli.Choice{Words: []string{skiff.SurviveNode, skiff.SurviveZone, skiff.SurviveRegion}},
	}

	o := &f.options
	flags.StringVar(&o.Dir, "dir", "", "data `directory`")
	flags.BoolVar(&o.InMemory, "in-memory", false,
		"store nothing on disk; after a restart the node copies the data from the others")
	cli.AddList(flags, &f.groups, "group", "",
		"`names` of groups that share ADDRESS, each with a subdirectory in --dir")
	cli.AddList(flags, (*[]string)(&f.trusted), "trusted-group", "",
		"`names` of the groups whose stored links and mirrors run; their admins can reach whatever the node can")
	flags.StringToStringVar(&o.Tags, "tag", nil, "node label as `name=value`, shown by 'skiff peers -o json'")
	cli.AddList(flags, &o.Listen, "listen", "", "`addresses` to listen on (default ADDRESS)")
	flags.Var(&f.logStore, "log-store", "Raft log store for a new data directory (default wal)")
	flags.Var(&f.logLevel, "log-level", "log level")
	flags.BoolVar(&f.events, "events", false, "print events to standard output, as JSON lines")
	flags.BoolVar(&f.insecure, "insecure", false, "allow a non-loopback address, or data with roles, without TLS")

	cli.AddTLSFlags(flags, &f.tls)
	addMembershipFlags(flags, o)
	addPlacementFlags(flags, &o.Placement, &f.survive)
	addTimingFlags(flags, &o.Timing)
	addStorageFlags(flags, &o.Storage)
	addLimitFlags(flags, &o.Limits)

	cli.AllowEmpty(flags, "zone", "region")
	cli.AllowEmpty(flags, "peer", "join", "moved-from", "placement-prefer") // see firstStartError
	return f
}

func addMembershipFlags(flags *pflag.FlagSet, o *skiff.Options) {
	cli.AddList(flags, &o.Peers, "peer", "",
		"`addresses` of all initial members, for bootstrap; the same list on each node")
	cli.AddList(flags, &o.Join, "join", "",
		"member `addresses` of the cluster to join, or a discovery source: dns:HOST:PORT, srv:NAME, file:PATH, mdns:NAME")
	flags.IntVar(&o.Expect, "expect", 0,
		"with a discovery source: bootstrap a cluster of this `number` of empty nodes, this one included")
	flags.BoolVar(&o.AwaitJoin, "await-join", false, "wait to be added by 'skiff join'")
	flags.BoolVar(&o.Nonvoter, "nonvoter", false, "with --join: become a read replica, which does not vote")
	flags.StringVar(&o.Region, "region", "", "`name` of the node's region, see 'skiff placement'")
	flags.StringVar(&o.Zone, "zone", "", "`name` of the node's zone within its region")
	flags.BoolVar(&o.LeaveOnStop, "leave-on-stop", false,
		"leave the cluster before stopping; --join adds the node again")
	flags.StringVar(&o.MovedFrom, "moved-from", "", "previous `address` of the node")
	flags.IntVar(&o.ReadyVoters, "ready-voters", 0,
		"voters that must be alive before the node is ready (default a majority)")
}

func addPlacementFlags(flags *pflag.FlagSet, p *skiff.Placement, survive *cli.Choice) {
	flags.IntVar(&p.Voters, "placement-voters", 0,
		"`number` of voters in the initial placement policy; other members are standbys")
	flags.Var(survive, "placement-survive", "failure domain whose loss the cluster should survive (default node)")
	cli.AddList(flags, &p.Prefer, "placement-prefer", "", "preferred `regions` for the leader, best first")
	flags.DurationVar(&p.ReplaceAfter, "placement-replace-after", 0,
		"how long a member must be unreachable before it is replaced (default 10s)")
	flags.DurationVar(&p.RemoveAfter, "placement-remove-after", 0,
		"how long a member must be unreachable before it is removed (default never)")
}

func addTimingFlags(flags *pflag.FlagSet, o *skiff.Timing) {
	flags.DurationVar(&o.ViewTimeout, "view-timeout", 0,
		"idle time after which a client's snapshot or iterator is closed (default 5m)")
	flags.DurationVar(&o.SlowRequest, "slow-request", 0,
		"log reads and writes slower than this, a few per minute at most (default 1s; negative: never)")
	flags.DurationVar(&o.InactivityTimeout, "inactivity-timeout", 0,
		"idle time after which a connection is closed (default 30s)")
	flags.DurationVar(&o.HeartbeatTimeout, "heartbeat-timeout", 0,
		"time without a heartbeat from the leader before an election (default 500ms)")
	flags.DurationVar(&o.ElectionTimeout, "election-timeout", 0,
		"how long a candidate waits for votes (default --heartbeat-timeout)")
	flags.DurationVar(&o.RPCTimeout, "rpc-timeout", 0, "timeout of requests between nodes (default 2s)")
}

func addStorageFlags(flags *pflag.FlagSet, o *skiff.Storage) {
	flags.Uint64Var(&o.SnapshotThreshold, "snapshot-threshold", 0,
		"log entries before the log is truncated (default 8192)")
	flags.Int64Var(&o.SnapshotBytes, "snapshot-bytes", 0,
		"log growth in bytes before the log is truncated (default 64 MiB)")
	flags.Uint64Var(&o.TrailingLogs, "trailing-logs", 0, "log entries kept after truncation (default 10240)")
	flags.Int64Var(&o.TrailingBytes, "trailing-bytes", 0, "size limit of those entries in bytes (default 64 MiB)")
	flags.Var(zeroIsOff{&o.TrailingTime}, "trailing-time",
		"also keep log entries younger than this, up to --trailing-bytes; 0: none "+
			"(default 2h, or 0 in memory, for groups, and with --trailing-logs)")
	flags.DurationVar(&o.ScrubInterval, "scrub-interval", 0,
		"how often each table is read in the background to find corruption (default 168h; negative: never)")
	flags.Int64Var(&o.DiskReserve, "disk-reserve", 0,
		"free bytes below which this node counts as full; negative: none (default: by the size of the data, up to 320 MiB)")
	flags.IntVar(&o.BlockCache, "block-cache", 0,
		"size of the block cache in bytes, per group (default: grows with the data, up to 256 MiB per process)")
	flags.Int64Var(&o.TransferRate, "transfer-rate", 0,
		"rate limit of snapshot transfers in bytes per second (default 64 MiB)")
}

func addLimitFlags(flags *pflag.FlagSet, o *skiff.Limits) {
	flags.IntVar(&o.MaxKeySize, "max-key-size", 0, "size limit of a key in bytes (default 64 KiB)")
	flags.IntVar(&o.MaxValueSize, "max-value-size", 0,
		"size limit of a value in bytes, at most --max-batch-size (default 8 MiB)")
	flags.IntVar(&o.MaxBatchSize, "max-batch-size", 0,
		"size limit of a batch or a transaction in bytes, at most 32 MiB (default 16 MiB)")
	flags.IntVar(&o.MaxReadSet, "max-read-set", 0,
		"size limit of a transaction's read set in bytes, at most 32 MiB (default 1 MiB)")
	flags.Int64Var(&o.ClientMemory, "client-memory", 0,
		"memory budget for client requests in bytes; plan for three times as much (default 256 MiB)")
}

// nodeOptions checks the flags, and returns the node's options. With --group, it also adds the
// default port to the address.
func (f *serveFlags) nodeOptions(e *cli.Env, addr string) (o skiff.Options, _ string, err error) {
	o = f.options
	o.Insecure = f.insecure
	o.LogStore, o.Placement.Survive = skiff.LogStore(f.logStore.Value), f.survive.Value
	if o.TLS, err = cli.TLSOptions(&f.tls, ""); err != nil {
		return o, "", err
	}
	if o.Join, o.Discover, err = sources.Split(o.Join); err != nil {
		return o, "", cli.Usagef("%w", err)
	}

	if f.set.Changed("group") {
		if addr, err = checkGroups(addr, f.groups, &o); err != nil {
			return o, "", err
		}
	}

	err = cmp.Or(
		checkExposure(addr, o, f.insecure), f.http.CheckExposure(o.TLS != nil || f.insecure), f.http.CheckHosts(),
		f.api.Check(&o, len(f.groups) > 0, f.insecure), f.checkPlacement(), f.trusted.check(addr, f.groups),
	)
	if err != nil {
		return o, "", err
	}

	var level slog.Level
	if err := level.UnmarshalText([]byte(f.logLevel.Value)); err != nil {
		return o, "", err
	}
	o.Logger = e.NewLogger(level)
	return o, addr, nil
}

func (f *serveFlags) checkPlacement() error {
	p := f.options.Placement
	if p.Voters == 0 && (f.survive.Value != "" || len(p.Prefer) > 0 || p.ReplaceAfter != 0 || p.RemoveAfter != 0) {
		return cli.Usagef("the placement policy has no number of voters; add --placement-voters 3")
	}
	return nil
}

// checkExposure returns an error if other machines can reach a node that has no TLS, unless
// insecure is set.
func checkExposure(addr string, o skiff.Options, insecure bool) error {
	if o.TLS != nil || insecure {
		return nil
	}

	listen := o.Listen
	if len(listen) == 0 {
		listen = []string{addr}
	}
	for _, a := range listen {
		if m, err := address.Parse(a); err == nil && !address.IsLocal(m.String()) {
			return cli.Usagef("%s has no authentication, so any client could read, write and remove members: "+
				"use --secret-file (\"skiff secret\" makes the file), or --insecure on a private network", a)
		}
	}
	return nil
}
