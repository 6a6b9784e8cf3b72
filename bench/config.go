package main

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// config holds the values of the flags.
type config struct {
	out, dir string
	profile  string
	parts    []part

	systems   []system
	chosen    bool // the systems were named by -systems
	workloads *regexp.Regexp
	callers   []int // nil selects all
	schedule  schedule
	keys      int
	baseline  string

	documents   int // MiB
	sizes       []int
	failovers   int
	values      []int // KiB
	large       int
	largeTime   time.Duration
	largeSorted bool
	largeOutage time.Duration
	largeRate   float64 // MiB/s
}

// The headline results are these workloads at these numbers of callers, and one transaction case.
var (
	headlineWorkloads   = []string{"get, leader", "put, leader"}
	headlineCallers     = []int{1, 16, 64}
	headlineTransaction = benchCase{"transfer, uniform", 64}
)

// presets lists the flags that change the defaults of other flags. An earlier preset wins.
var presets = []struct {
	flag   string
	values map[string]string
}{
	{"baseline", map[string]string{
		"parts": "throughput", "systems": "skiff,control,skiff-dial,baseline,baseline-dial",
	}},
	{"quick", map[string]string{
		"parts": "throughput", "systems": "skiff,control,skiff-dial,etcd,nats,dragonboat,raft", "rounds": "25",
		"workloads": "^(get|put), leader$|^transfer, uniform$", "callers": "1,16,64",
	}},
}

const help = `Usage, in the directory bench:
  go run . [flags]       measure, and print a report
  go run . report DIR    write the full report.md and the plots from the results in DIR
  go run . publish       copy the tables of results/ into README.md and docs/, and the rest into report.md

Flags:
`

// lists holds the flags that are parsed after the presets are applied.
type lists struct{ parts, systems, workloads, callers, sizes, values string }

func (c *config) flags(l *lists) *flag.FlagSet {
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.Usage = func() { fmt.Fprint(f.Output(), help); f.PrintDefaults() }

	f.StringVar(&c.out, "out", "", "`directory` for results; each part replaces its own file there")
	f.StringVar(&c.dir, "dir", "", "`directory` on the disk to measure (default: the temporary directory)")
	f.StringVar(&l.parts, "parts", "",
		"comma-separated `names`: throughput, ordered, documents, reads, queue, distance, links, sizes, "+
			"failover, overload, idle, embedding, journaled, tenfold, large (default: all but the last three)")
	f.Bool("quick", false, "measure only the headline figures, in under five minutes")
	f.StringVar(&c.baseline, "baseline", "", "compare this checkout with the library of an older `commit`")

	f.StringVar(&l.systems, "systems", "", "comma-separated `names` of systems (default: all)")
	f.StringVar(&l.workloads, "workloads", "", "regular `expression` that selects workloads by name")
	f.StringVar(&l.callers, "callers", "", "comma-separated `numbers` of callers that select cases (default: all)")
	f.IntVar(&c.schedule.Rounds, "rounds", 12,
		"slices of each system in each case; intervals need at least 6, and the part documents takes half as many")
	f.DurationVar(&c.schedule.Slice, "slice", 125*time.Millisecond, "length of a slice")
	f.Uint64Var(&c.schedule.Seed, "seed", 1, "seed of the order in which the systems take turns")
	f.IntVar(&c.keys, "keys", 100_000, "keys in the part throughput")

	f.IntVar(&c.documents, "documents", 320, "`MiB` stored at the start of the parts documents and reads")
	f.StringVar(&l.sizes, "sizes", "10000,1000000", "comma-separated `numbers` of keys in the part sizes")
	f.IntVar(&c.failovers, "failovers", 9,
		"leaders that each system loses to each of SIGKILL and SIGSTOP in the part failover")
	f.StringVar(&l.values, "values", "1,16", "comma-separated value sizes in `KiB` in the part overload")

	f.IntVar(&c.large, "large", 50_000_000, "keys in the part large")
	f.DurationVar(&c.largeTime, "large-time", 40*time.Minute,
		"time limit for loading in the part large; the size reached is measured")
	f.BoolVar(&c.largeSorted, "large-sorted", false, "load the part large in key order, which needs fewer compactions")
	f.DurationVar(&c.largeOutage, "large-outage", time.Minute, "how long a member is down in the part large")
	f.Float64Var(&c.largeRate, "large-rate", 5, "`MiB` written per second while a member catches up in the part large")

	f.StringVar(&c.profile, "cpuprofile", "",
		"`file` for a CPU profile of one system, in the part throughput, reads, queue or overload")
	return f
}

func parse(args []string) (c config, err error) {
	var l lists
	f := c.flags(&l)
	if err := f.Parse(args); err != nil {
		return c, err
	}
	if f.NArg() > 0 {
		return c, fmt.Errorf("unexpected argument %q; see -help", f.Arg(0))
	}

	c.chosen = l.systems != ""
	if err := applyPresets(f); err != nil {
		return c, err
	}
	if err := errors.Join(c.selectParts(l.parts), c.selectSystems(l.systems)); err != nil {
		return c, err
	}

	if c.workloads, err = regexp.Compile(l.workloads); err != nil {
		return c, fmt.Errorf("-workloads: %w", err)
	}
	if c.callers, err = numbers(l.callers); err != nil {
		return c, fmt.Errorf("-callers: %w", err)
	}
	if c.sizes, err = numbers(l.sizes); err != nil {
		return c, fmt.Errorf("-sizes: %w", err)
	}
	if c.values, err = numbers(l.values); err != nil {
		return c, fmt.Errorf("-values: %w", err)
	}
	return c, c.validate()
}

func applyPresets(f *flag.FlagSet) (err error) {
	for _, p := range presets {
		if v := f.Lookup(p.flag); v.Value.String() == v.DefValue {
			continue
		}

		given := map[string]bool{}
		f.Visit(func(v *flag.Flag) { given[v.Name] = true })
		for name, value := range p.values {
			if !given[name] {
				err = errors.Join(err, f.Set(name, value))
			}
		}
	}
	return err
}

func (c *config) selectParts(list string) error {
	if list == "" {
		c.parts = slices.DeleteFunc(slices.Clone(parts), func(p part) bool { return p.optional })
		return nil
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(parts, func(p part) bool { return p.name == name })
		if i < 0 {
			return fmt.Errorf("-parts: unknown part %q; see -help", name)
		}
		c.parts = append(c.parts, parts[i])
	}
	return nil
}

// selectSystems selects the systems named in list, in the order of the tables. It ignores
// duplicates.
func (c *config) selectSystems(list string) error {
	names := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	for _, name := range names {
		s, err := systemNamed(name)
		if err != nil {
			return fmt.Errorf("-systems: %w", err)
		}
		if s.baseline && c.baseline == "" {
			return fmt.Errorf("-systems %s needs -baseline", name)
		}
	}

	for _, s := range systems {
		if slices.Contains(names, s.name) || len(names) == 0 && !s.baseline {
			c.systems = append(c.systems, s)
		}
	}
	return nil
}

func (c config) validate() error {
	switch {
	case c.schedule.Rounds < 1 || c.schedule.Rounds > 1000:
		return fmt.Errorf("-rounds %d: choose 1 to 1000", c.schedule.Rounds)
	case c.schedule.Slice < time.Millisecond:
		return fmt.Errorf("-slice %v: choose at least 1ms", c.schedule.Slice)
	case c.keys < scanned || c.keys%batched != 0:
		return fmt.Errorf("-keys %d: choose a multiple of %d, and at least %d", c.keys, batched, scanned)
	case c.documents < 1:
		return fmt.Errorf("-documents %d: choose at least 1", c.documents)
	case c.failovers < 1:
		return fmt.Errorf("-failovers %d: choose at least 1", c.failovers)
	case len(c.values) == 0 || slices.Max(c.values) > 1024:
		return errors.New("-values: choose sizes of 1 to 1024 KiB")
	case c.large < batched || c.large%batched != 0:
		return fmt.Errorf("-large %d: choose a positive multiple of %d", c.large, batched)
	case c.largeOutage < time.Second:
		return fmt.Errorf("-large-outage %v: choose at least 1s", c.largeOutage)
	case c.largeRate < 0.1 || c.largeRate > 1000 || math.IsNaN(c.largeRate):
		return fmt.Errorf("-large-rate %v: choose 0.1 to 1000", c.largeRate)
	case c.profile != "" && len(c.systems) != 1:
		return errors.New("-cpuprofile needs -systems with one name")
	case c.baseline != "" && slices.ContainsFunc(c.parts, func(p part) bool { return !p.hasBaseline }):
		return errors.New("-baseline works only with -parts throughput, documents and reads")
	case len(c.casesOf(allWorkloads()))+len(c.selectedDocumentCases()) == 0:
		return errors.New("-workloads and -callers select no case; docs/performance-results.md has their names")
	}
	return nil
}

// numbers parses a comma-separated list of positive numbers.
func numbers(list string) (all []int, err error) {
	if list == "" {
		return nil, nil
	}
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("%q is not a positive number", text)
		}
		all = append(all, n)
	}
	return all, nil
}

// cases returns the selected cases of the part throughput.
func (c config) cases() []benchCase { return c.casesOf(workloads) }

// casesOf returns the selected cases of some workloads, in the order in which they run.
func (c config) casesOf(list []workload) (all []benchCase) {
	for _, w := range list {
		for _, n := range w.callers {
			if bc := (benchCase{w.name, n}); c.selects(bc) {
				all = append(all, bc)
			}
		}
	}
	return all
}

// selects reports whether -workloads and -callers select a case.
func (c config) selects(bc benchCase) bool {
	return c.workloads.MatchString(bc.Workload) && (c.callers == nil || slices.Contains(c.callers, bc.Callers))
}

// period is the base duration for measurements that do not use slices.
func (c config) period() time.Duration { return 20 * c.schedule.Slice }

// selectedOr returns the names given by -systems, or else the defaults.
func (c config) selectedOr(defaults ...string) (names []string) {
	if !c.chosen {
		return defaults
	}
	for _, s := range c.systems {
		names = append(names, s.name)
	}
	return names
}

// defaultSystems selects the named systems, unless -systems has named others.
func (c *config) defaultSystems(names ...string) {
	if !c.chosen {
		c.systems = slices.DeleteFunc(slices.Clone(systems), func(s system) bool {
			return !slices.Contains(names, s.name)
		})
	}
}

// asProcesses returns the selected systems whose members can run as separate processes.
func (c config) asProcesses() []string {
	return slices.DeleteFunc(c.selectedOr("skiff", "etcd"), func(name string) bool {
		return name != "skiff" && name != "etcd"
	})
}
