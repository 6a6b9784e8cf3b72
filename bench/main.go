// Command bench compares Skiff with etcd, NATS, dragonboat, plain hashicorp/raft, and a local goleveldb,
// in one run on one machine.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// config holds the values of the flags.
type config struct {
	out     string
	dir     string
	systems []string
	rows    *regexp.Regexp
	clients []int
	time    time.Duration
	rounds  int
	profile string

	parts     []string
	sizes     []int
	failovers int
	growth    int
}

// parts are the available measurements.
var parts = []string{"throughput", "watches", "locks", "links", "sizes", "failover", "idle", "growth"}

func main() {
	if err := start(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func start(args []string) error {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()
	if len(args) > 0 {
		switch args[0] {
		case "report": // prints existing results from the given directory
			return reportAgain(args[1:])
		// Used when this program starts itself.
		case "member":
			return runMember(args[1:])
		case "throughput":
			return measureHere(args[1:], throughput)
		case "watch":
			return measureHere(args[1:], watches)
		case "locks":
			return measureHere(args[1:], locks)
		case "growth":
			return measureHere(args[1:], grow)
		}
	}
	c, err := parse(args)
	if err != nil {
		return err
	}
	return compare(ctx, c)
}

func parse(args []string) (c config, err error) {
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.StringVar(&c.out, "out", "", "`directory` for the results; none: only tables on standard output")
	flags.StringVar(&c.dir, "dir", "", "`directory` on the disk to measure; none: the system's for temporary files")
	names := flags.String("systems", "", "`names` of systems, with commas between; none: all")
	rowsLike := flags.String("rows", "", "`expression` that the names of rows match; none: those that say something about each system")
	clients := flags.String("clients", "", "`numbers` of clients, with commas between; none: as each row says")
	flags.DurationVar(&c.time, "time", 2*time.Second, "how long each cell is measured, in each round")
	flags.IntVar(&keys, "keys", keys, "how many keys the part throughput uses")
	flags.IntVar(&c.rounds, "rounds", 3, "how often the part throughput measures each system, in turn; medians count. Other parts measure once, for as long")
	these := flags.String("parts", strings.Join(parts, ","), "what to measure, with commas between")
	sizes := flags.String("sizes", "10000,1000000", "`numbers` of keys for the part sizes, with commas between")
	flags.IntVar(&c.failovers, "failovers", 11, "how many leaders each system loses")
	flags.IntVar(&c.growth, "growth", 10_000_000, "how many keys the part growth writes")
	flags.StringVar(&c.profile, "cpuprofile", "", "`file` for a CPU profile of a single system, in the part throughput, locks or growth")
	if err := flags.Parse(args); err != nil {
		return c, err
	}
	if c.rows, err = regexp.Compile(*rowsLike); err != nil {
		return c, err
	}
	for _, s := range systems {
		c.systems = append(c.systems, s.name)
	}
	if *names != "" {
		c.systems = strings.Split(*names, ",")
	}
	for _, n := range c.systems {
		if _, err := systemNamed(n); err != nil {
			return c, err
		}
	}
	c.parts = strings.Split(*these, ",")
	for _, p := range c.parts {
		if !slices.Contains(parts, p) {
			return c, fmt.Errorf("there is no part %q", p)
		}
	}
	if c.rounds < 1 {
		return c, fmt.Errorf("-rounds %d: choose at least 1", c.rounds)
	}
	if keys < scanned || keys%batched != 0 {
		return c, fmt.Errorf("-keys %d: choose a multiple of %d, and at least %d", keys, batched, scanned)
	}
	if c.growth <= growthWriters {
		return c, fmt.Errorf("-growth %d: choose more than %d keys, of which each writer begins with one", c.growth, growthWriters)
	}
	if c.sizes, err = numbers(*sizes); err != nil {
		return c, err
	}
	c.clients, err = numbers(*clients)
	return c, err
}

func numbers(list string) (all []int, err error) {
	if list == "" {
		return nil, nil
	}
	for n := range strings.SplitSeq(list, ",") {
		i, err := strconv.Atoi(n)
		if err != nil {
			return nil, err
		}
		all = append(all, i)
	}
	return all, nil
}

// rowsOf returns the selected rows, or the usual ones of a system.
func (c config) rowsOf(name string) ([]row, error) {
	s, err := systemNamed(name)
	if err != nil {
		return nil, err
	}
	expression := c.rows
	if expression.String() == "" {
		if expression, err = regexp.Compile(s.rows); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !expression.MatchString(r.name) }), nil
}

// once returns how long a cell is measured in the parts that have no rounds.
func (c config) once() time.Duration { return time.Duration(c.rounds) * c.time }

// clientsOf returns the selected numbers of clients for a row.
func (c config) clientsOf(r row) []int {
	return slices.DeleteFunc(slices.Clone(r.clients), func(n int) bool { return c.clients != nil && !slices.Contains(c.clients, n) })
}

// compare runs the selected measurements, and reports the results.
func compare(ctx context.Context, c config) error {
	progress("pauses of the machine")
	r := results{Machine: describeMachine(), Pauses: findPauses(c.once())}
	begun := readTicks()
	dir, err := os.MkdirTemp(c.dir, "bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // leftovers do no harm
	for _, part := range c.parts {
		switch part {
		case "throughput":
			r.Cells, err = compareThroughput(ctx, c)
		case "watches":
			r.Watches, err = compareWatches(ctx, c)
		case "locks":
			r.Locks, err = compareLocks(ctx, c)
		case "links":
			r.Links, err = measureLinks(ctx, c, dir)
		case "sizes":
			r.Sizes, err = compareSizes(c, dir)
		case "failover":
			r.Failovers, err = compareFailovers(c, dir)
		case "idle":
			r.Idle, err = compareIdle(c, dir)
		case "growth":
			r.Growth, err = compareGrowth(ctx, c)
		}
		r.Pauses.Stolen = readTicks().stolenSince(begun)
		if err != nil {
			return errors.Join(err, report(c, r)) // with what the parts before have measured
		}
	}
	return report(c, r)
}

// compareThroughput measures all systems. Each has its own process, so that the heap of one does
// not affect another. They take turns, so that a slow period of the machine affects all.
func compareThroughput(ctx context.Context, c config) ([]cell, error) {
	var rounds [][]cell
	for round := range c.rounds {
		for _, s := range c.systems {
			progress("throughput, round %d of %d: %s", round+1, c.rounds, s)
			var cells []cell
			if err := measureInProcess(ctx, c, "throughput", s, &cells); err != nil {
				return nil, fmt.Errorf("%s: %w", s, err)
			}
			rounds = append(rounds, cells)
		}
	}
	return medians(rounds), nil
}

func progress(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

// asProcesses returns the systems whose members are measured as separate processes.
func (c config) asProcesses() []string {
	return slices.DeleteFunc(slices.Clone(c.systems), func(name string) bool { return name != "etcd" && name != "skiff" })
}

func compareSizes(c config, dir string) (all []sizeResult, err error) {
	for _, s := range c.asProcesses() {
		progress("sizes: %s", s)
		results, err := measureSizes(c.sizes, s, filepath.Join(dir, "sizes"))
		if err != nil {
			return nil, err
		}
		all = append(all, results...)
	}
	return all, nil
}

func compareFailovers(c config, dir string) (all []failovers, err error) {
	for _, s := range c.asProcesses() {
		progress("failover: %s", s)
		results, err := measureFailover(s, filepath.Join(dir, "failover-"+s), c.failovers)
		if err != nil {
			return nil, err
		}
		all = append(all, failovers{System: s, Each: results})
	}
	return all, nil
}

func compareIdle(c config, dir string) (all []idleResult, err error) {
	for _, s := range c.asProcesses() {
		progress("idle: %s", s)
		result, err := measureIdle(s, filepath.Join(dir, "idle-"+s))
		if err != nil {
			return nil, err
		}
		all = append(all, result)
	}
	return all, nil
}

// measureInProcess measures one system in a separate process.
func measureInProcess(ctx context.Context, c config, what, name string, results any) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{what, "-systems", name, "-rows", c.rows.String(), "-time", c.time.String(), "-rounds", strconv.Itoa(c.rounds),
		"-dir", c.dir, "-keys", strconv.Itoa(keys), "-growth", strconv.Itoa(c.growth), "-cpuprofile", c.profile}
	if c.clients != nil {
		args = append(args, "-clients", strings.Trim(strings.Join(strings.Fields(fmt.Sprint(c.clients)), ","), "[]"))
	}
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return err
	}
	return json.Unmarshal(out, results)
}

// measureHere measures one system in this process, and prints the results for the parent process.
func measureHere(args []string, measure func(config, *cluster) (any, error)) (err error) {
	c, err := parse(args)
	if err != nil {
		return err
	}
	s, err := systemNamed(c.systems[0])
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(c.dir, "bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	cluster := &cluster{}
	defer func() { err = errors.Join(err, cluster.close()) }()
	if err := s.open(filepath.Join(dir, "data"), cluster); err != nil {
		return err
	}
	results, err := measure(c, cluster)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(results)
}

// throughput measures the selected rows of one system.
func throughput(c config, cluster *cluster) (any, error) {
	if err := fill(cluster.leader); err != nil {
		return nil, err
	}
	stop, err := startProfile(c.profile)
	if err != nil {
		return nil, err
	}
	defer stop()
	selected, err := c.rowsOf(c.systems[0])
	if err != nil {
		return nil, err
	}
	cells := []cell{}
	for _, r := range selected {
		for _, n := range c.clientsOf(r) {
			m, err := measure(cluster, r, n, c.time)
			if errors.Is(err, errUnsupported) {
				continue
			}
			if err != nil {
				return nil, err
			}
			m.System = c.systems[0]
			cells = append(cells, m)
		}
	}
	return cells, nil
}
