// Command archive is an append-only event log, sharded over several clusters. Six machines in three
// zones and two regions run four clusters with three replicas each, as layout.json says. Any cluster
// can take any event, and a read merges all clusters by key. archive.go has the part that other
// programs can copy. This kind of sharding works if each record:
//
//   - is written once, under a key that needs no lookup, such as a timestamp plus a random suffix;
//   - is read by range, such as all events of one day, and not by its key alone;
//   - shares no transaction or condition with other records.
//
// To run it:
//
//	go build ./examples/archive
//	for machine in a1 a2 b1 b2 c1 c2; do ./archive -machine $machine & done
//	curl localhost:8161/events -d '{"customer": 1, "action": "site visit"}'
//	curl localhost:8166/events
//
// Each machine runs one node for each cluster that lists it, all on one port, with the data in -dir.
// POST /events gives the event a key of the time and a random suffix, and writes it to a nearby
// cluster. If that fails or times out, it tries the next cluster with the same key; readers drop
// duplicates. The parameter ?commit= selects when the request returns:
//
//	ONE      the event is in an outbox on this machine's disk, which delivers it to a cluster later
//	QUORUM   two of the cluster's three members have it on disk (the default)
//	ALL      all three have applied it; otherwise the error names the missing member
//	ZONES    members in two zones have applied it
//	REGIONS  members in two regions have applied it
//
// After the status 504, the event may be stored. A repeated POST gets a new key, so put an ID into
// the event if readers must recognize it.
//
// The constant copies is the replication factor. layout.json gives each machine a zone and a region,
// and places each cluster's members on machines.
//
// To add capacity, add a machine to layout.json, and a new cluster that includes it. No data moves.
// To replace a machine, append a new machine to each of its clusters, then run
// "skiff leave ADDRESS/CLUSTER" for each.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
)

func main() {
	file := flag.String("layout", "examples/archive/layout.json", "`file` with the machines and clusters")
	machine := flag.String("machine", "a1", "`name` of this machine")
	dir := flag.String("dir", "archive-data", "directory for the data of all machines")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	var l layout
	text, err := os.ReadFile(*file)
	if err == nil {
		err = json.Unmarshal(text, &l)
	}
	if err == nil {
		err = serve(ctx, l, *machine, filepath.Join(*dir, *machine))
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "archive: machine %s: %v\n", *machine, err)
		os.Exit(1)
	}
}

// copies is the number of initial members of a cluster. They bootstrap it once all of them are
// reachable. Machines listed after them in the layout join it.
const copies = 3

// serve runs a machine until ctx is done. If a node fails or needs a repair, serve returns an
// error, so that a supervisor such as systemd restarts the program. A node that is removed from its
// cluster stays down, and the machine continues without it.
func serve(ctx context.Context, l layout, machine, dir string) (err error) {
	here, known := l.Machines[machine]
	if !known || len(l.Clusters) == 0 {
		return errors.New("the layout has no such machine, or no clusters")
	}

	network, err := skiff.NewNetwork(here.Address, skiff.NetworkOptions{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, network.Close()) }()

	nodes, err := newNodes(l, machine, dir, network)
	if err != nil {
		return err
	}

	ctx, exit := context.WithCancel(ctx)
	defer exit()
	stopNodes := runNodes(ctx, nodes, exit)
	defer func() { err = errors.Join(err, stopNodes()) }()

	return serveEvents(ctx, l, machine, dir)
}

// newNodes creates a node for each cluster that lists the machine.
func newNodes(l layout, machine, dir string, network *skiff.Network) (nodes []*skiff.Node, err error) {
	for cluster, members := range l.Clusters {
		if !slices.Contains(members, machine) {
			continue
		}

		all := l.addresses(cluster)
		initialMembers := all[:min(copies, len(all))]
		node, err := skiff.New(network.Address(cluster), skiff.Options{
			Network: network,
			Dir:     filepath.Join(dir, cluster),
			Region:  l.Machines[machine].Region,
			Zone:    l.Machines[machine].Zone,
			Peers:   initialMembers,
			Join:    all,
		})
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

// runNodes runs the nodes until stop is called, also after ctx is done: the outboxes close first.
// It calls exit if a node needs a restart. stop waits for the nodes, and returns their errors.
func runNodes(ctx context.Context, nodes []*skiff.Node, exit func()) (stop func() error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	idle := func(ctx context.Context) error { // the program reaches all clusters as a client
		<-ctx.Done()
		return nil
	}

	var running sync.WaitGroup
	results := make([]error, len(nodes))
	for i, node := range nodes {
		running.Go(func() {
			results[i] = node.Run(ctx, idle)
			if results[i] != nil {
				exit()
			}
		})
	}

	return func() error {
		cancel()
		running.Wait()
		return errors.Join(results...)
	}
}

// serveEvents serves the machine's HTTP port until ctx is done.
func serveEvents(ctx context.Context, l layout, machine, dir string) (err error) {
	a, err := open(l, machine, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.close()) }()

	server := &http.Server{Addr: l.Machines[machine].HTTP, Handler: a.handler(), ReadHeaderTimeout: time.Minute}
	served := make(chan error, 1)
	go func() { served <- server.ListenAndServe() }()

	select {
	case err := <-served:
		return err
	case <-ctx.Done():
		err := server.Close()
		<-served //nolint:errcheck // always ErrServerClosed
		return err
	}
}

var levels = map[string]skiff.CommitLevel{
	"": skiff.CommitQuorum, "QUORUM": skiff.CommitQuorum, "ALL": skiff.CommitAll,
	"ZONES": skiff.CommitZones(2), "REGIONS": skiff.CommitRegions(2),
}

// handler accepts events as JSON, and lists all events as JSON lines.
func (a *archive) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /events", func(w http.ResponseWriter, r *http.Request) {
		value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<20))
		commit := r.URL.Query().Get("commit")
		level, known := levels[commit]
		if err != nil || !json.Valid(value) || !known && commit != "ONE" {
			http.Error(w, "want an event in JSON of up to 1 MiB, and ?commit=ONE, QUORUM, ALL, ZONES or REGIONS",
				http.StatusBadRequest)
			return
		}

		e := event{newKey(), value}
		if commit == "ONE" {
			e.key, err = a.putHere(r.Context(), value)
		} else {
			err = a.put(r.Context(), e, level)
		}

		switch {
		case err == nil:
			fmt.Fprintf(w, "%s\n", e.key)
		case errors.Is(err, skiff.ErrUnknownOutcome), errors.Is(err, skiff.ErrNotEverywhere):
			http.Error(w, "the event may be stored: "+err.Error(), http.StatusGatewayTimeout)
		default:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})

	mux.HandleFunc("GET /events", func(w http.ResponseWriter, r *http.Request) {
		lines := json.NewEncoder(w)
		for e, err := range a.events(r.Context(), time.Time{}, time.Now().AddDate(1, 0, 0)) {
			line := map[string]any{"key": string(e.key), "event": json.RawMessage(e.value)}
			if err != nil {
				line = map[string]any{"error": err.Error()}
			}
			if lines.Encode(line) != nil {
				return // the client has disconnected
			}
		}
	})

	return mux
}
