package main

import (
	"flag"
	"log/slog"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
)

func parseFlags() (httpAddress, raftAddress, backupDir string, o skiff.Options) {
	var tls skiff.TLS
	flag.StringVar(&httpAddress, "http", "127.0.0.1:8080", "`address` of the HTTP service and its probes; in a pod, use :8080")
	flag.StringVar(&raftAddress, "raft", "127.0.0.1:9490", "`address` of this node, as the other nodes reach it")
	listen := flag.String("listen", "", "`addresses` that the node binds, such as :9490 (default -raft)")
	flag.StringVar(&o.Dir, "dir", "data", "data `directory`")
	flag.BoolVar(&o.InMemory, "in-memory", false, "use no directory, and copy the data from the cluster at each start")
	flag.StringVar(&backupDir, "backup-dir", "", "`directory` for hourly backups, on a volume that all nodes share")
	flag.DurationVar(&o.RequestTimeout, "timeout", defaultTimeout, "deadline of each request")

	peers := flag.String("peers", "", "`addresses` of the initial members, separated by commas; the same list on each node")
	join := flag.String("join", "", "`addresses` of members, for a node that joins an existing cluster")
	flag.Func("discover", "`source` of members to join, such as dns:web:9490", func(source string) (err error) {
		o.Discover, err = discover.From(source)
		return err
	})
	flag.IntVar(&o.Expect, "expect", 0, "without -peers: bootstrap a cluster when -discover finds this `number` of empty nodes")
	flag.BoolVar(&o.Nonvoter, "nonvoter", false, "join as a read replica, which never votes")
	flag.BoolVar(&o.LeaveOnStop, "leave-on-stop", false, "leave the cluster before stopping")
	flag.IntVar(&o.Placement.Voters, "voters", 0, "`number` of voters in a new placement policy; the other members are standbys")
	flag.StringVar(&o.Zone, "zone", "", "`name` of this node's zone; the policy spreads the voters over the zones")

	flag.StringVar(&tls.SecretFile, "secret-file", "", "`file` from \"skiff secret\", for mTLS between the nodes, and HTTPS")
	flag.BoolVar(&o.Insecure, "insecure", false, "without TLS: let anyone who can reach the node read, write and remove members")
	flag.StringVar(&tls.CAFile, "tls-ca", "", "CA certificate `file`, for a cluster with certificate files instead")
	flag.StringVar(&tls.CertFile, "tls-cert", "", "certificate `file` of this node")
	flag.StringVar(&tls.KeyFile, "tls-key", "", "private key `file` of this node")
	flag.StringVar(&tls.MemberName, "tls-member-name", "", "`name` in the certificate, if all nodes share one")
	flag.Parse()

	o.Logger = slog.Default()
	o.Peers, o.Join, o.Listen = split(*peers), split(*join), split(*listen)
	if o.InMemory {
		o.Dir = ""
	}
	if o.Placement.Voters != 0 {
		o.Placement.RemoveAfter = time.Minute // a replica that crashes may never return
		if o.Zone != "" {
			o.Placement.Survive = skiff.SurviveZone
		}
	}
	if tls != (skiff.TLS{}) {
		o.TLS = &tls
	}
	return httpAddress, raftAddress, backupDir, o
}

func split(list string) []string {
	return strings.Fields(strings.ReplaceAll(list, ",", " "))
}
