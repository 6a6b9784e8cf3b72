// Command host embeds Skiff beside CPU-bound goroutines. It also builds with released versions.
//
// It prints a line when it is ready. Then it reads one phase per line, as "WORKERS SECONDS", runs it,
// and prints a report in JSON. It holds a lock throughout.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/leveldb"
	"github.com/skiffdb/skiff/lock"
)

var (
	address   = flag.String("address", "", "of this node; empty in a client")
	peers     = flag.String("peers", "", "all members, separated by commas")
	dir       = flag.String("dir", "", "for the data")
	cores     = flag.Int("cores", 4, "GOMAXPROCS")
	compute   = flag.Bool("compute", false, "the workers use real CPU time")
	ifLeading = flag.Bool("if-leading", false, "the workers run only on the leader")
	limit     = flag.Int("limit", 1000, "workers that may run at once")
	groups    = flag.Int("groups", 0, "run this many groups, and call the first")
	dropIn    = flag.Bool("drop-in", false, "open the database through package leveldb, with one active machine")
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// work holds its P for 2 ms. In a raw sleep it needs no real CPU, so each process behaves as on a
// machine of its own.
//
//go:noinline
func work() {
	const slice = 2 * time.Millisecond
	if *compute {
		for begun := time.Now(); time.Since(begun) < slice; {
		}
		return
	}
	t := syscall.NsecToTimespec(int64(slice))
	_, _, _ = syscall.RawSyscall(syscall.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&t)), 0, 0) // preemption interrupts it
}

type host struct {
	nodes   []*skiff.Node // empty in a client
	db      *skiff.DB
	ownLock *lock.Lock
	workers atomic.Int64
	slots   chan struct{}
	unready atomic.Int64 // NotReady events
}

func main() {
	flag.Parse()
	runtime.GOMAXPROCS(*cores)
	h := open(context.Background())
	fmt.Println("{}")

	for {
		var workers, seconds int64
		if _, err := fmt.Scan(&workers, &seconds); err != nil {
			return
		}

		for i := h.workers.Swap(workers); i < workers; i++ {
			go h.runWorker(i)
		}
		check(json.NewEncoder(os.Stdout).Encode(h.measure(time.Duration(seconds) * time.Second)))
	}
}

func open(ctx context.Context) *host {
	h := &host{nodes: startNodes(ctx), slots: make(chan struct{}, *limit)}
	for _, n := range h.nodes {
		check(n.WaitReady(ctx))
		go func(events *skiff.Subscription) {
			for range events.C {
				h.unready.Add(1)
			}
		}(n.Subscribe(16, skiff.KindNotReady))
	}

	var err error
	if len(h.nodes) > 0 {
		h.db = h.nodes[0].DB()
	} else {
		h.db, err = skiff.Dial(ctx, strings.Split(*peers, ","), skiff.DialOptions{})
		check(err)
	}

	h.ownLock, err = lock.Take(ctx, h.db, fmt.Sprint("lock", os.Getpid()), lock.Options{})
	check(err)
	return h
}

func startNodes(ctx context.Context) (nodes []*skiff.Node) {
	o := skiff.Options{Dir: filepath.Join(*dir, "data"), Peers: strings.Split(*peers, ",")}
	o.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	start := func(address string, o skiff.Options) {
		n, err := skiff.New(address, o)
		check(err)
		check(n.Start(ctx))
		nodes = append(nodes, n)
	}

	switch {
	case *address == "":
	case *dropIn:
		started := make(chan *skiff.Node)
		onNode := func(_ string, n *skiff.Node) { started <- n }
		check(leveldb.Configure(leveldb.Config{
			Address: *address,
			Options: o,
			Active:  leveldb.ActiveOne,
			OnNode:  onNode,
		}))
		go func() {
			_, err := leveldb.OpenFile(filepath.Join(*dir, "db"), nil)
			check(err)
			<-leveldb.Lost()
			log.Fatal("the database is lost")
		}()
		nodes = append(nodes, <-started)
	case *groups > 0:
		network, err := skiff.NewNetwork(*address, skiff.NetworkOptions{})
		check(err)
		for i := range *groups {
			name, group := fmt.Sprint("g", i), skiff.Options{Network: network, InMemory: true, Logger: o.Logger}
			group.StateOptions = &opt.Options{WriteBuffer: 64 << 10}
			for _, peer := range o.Peers {
				group.Peers = append(group.Peers, peer+"/http-path/"+name)
			}
			start(network.Address(name), group)
		}
	default:
		start(*address, o)
	}
	return nodes
}

func (h *host) leads() bool { return len(h.nodes) > 0 && h.nodes[0].State() == skiff.StateLeader }

func (h *host) runWorker(i int64) {
	for i < h.workers.Load() {
		if *ifLeading && !h.leads() {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		h.slots <- struct{}{}
		for range 10 {
			work()
		}
		<-h.slots
	}
}

// report describes a phase. The test has the same type.
type report struct {
	Calls, Failed  int
	Median, Outage time.Duration // of the puts; the longest time without a successful one
	LastError      string
	Leads, Locked  bool
	Term           uint64 // of the group that gets the calls
	Terms          uint64 // the sum over all groups
	Unready        int64
}

// measure starts a put and a get every 50 ms for d, and waits for them.
func (h *host) measure(d time.Duration) (r report) {
	var mu sync.Mutex
	var running sync.WaitGroup
	var puts []time.Duration
	lastPut := time.Now()

	call := func(isPut bool, do func() error) {
		begun := time.Now()
		err := do()

		mu.Lock()
		defer mu.Unlock()
		r.Calls++
		r.Outage = max(r.Outage, time.Since(lastPut))
		if err != nil {
			r.Failed, r.LastError = r.Failed+1, err.Error()
		} else if isPut {
			puts, lastPut = append(puts, time.Since(begun)), time.Now()
		}
	}

	for begun := time.Now(); time.Since(begun) < d; time.Sleep(50 * time.Millisecond) {
		running.Go(func() { call(true, func() error { return h.db.Put(nil, nil, nil) }) })
		running.Go(func() { call(false, func() error { _, err := h.db.Has(nil, nil); return err }) })
	}
	running.Wait()

	slices.Sort(puts)
	if len(puts) > 0 {
		r.Median = puts[len(puts)/2]
	}

	for i, n := range h.nodes {
		r.Terms += n.Term()
		if i == 0 {
			r.Term = r.Terms
		}
	}
	r.Leads, r.Locked, r.Unready = h.leads(), h.ownLock.Context().Err() == nil, h.unready.Swap(0)
	return r
}
