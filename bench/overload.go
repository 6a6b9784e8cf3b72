package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
)

var overloadSystems = []string{"skiff", "skiff-dial", "etcd"}

// overloadResult is the behavior of one system under a ramp of puts with one value size.
type overloadResult struct {
	System     string        `json:"system"`
	ValueBytes int           `json:"value_bytes"`
	Capacity   capacity      `json:"capacity"`
	Phases     []phaseResult `json:"phases"`
	Elections  int           `json:"elections"` // by how much the term rose during the ramp
	// The peaks of resident memory without mapped files, during the ramp. Embedded callers are part of
	// the leader.
	MemberPeakBytes  uint64 `json:"member_peak_bytes"`
	CallersPeakBytes uint64 `json:"callers_peak_bytes,omitempty"`
}

// measureOverload runs a ramp on a new cluster for each system and value size.
func measureOverload(ctx context.Context, c config, dir string, r *results) error {
	for _, kib := range c.values {
		valueBytes := kib << 10
		for _, system := range c.selectedOr(overloadSystems...) {
			if !slices.Contains(overloadSystems, system) {
				continue
			}
			if err := ctx.Err(); err != nil {
				return err
			}

			progress("overload: %s, values of %s", system, kibibytes(valueBytes))
			o, data := overloadResult{System: system, ValueBytes: valueBytes}, filepath.Join(dir, system)
			if err := errors.Join(o.measure(c, data), os.RemoveAll(data)); err != nil {
				return fmt.Errorf("%s, values of %s: %w", system, kibibytes(valueBytes), err)
			}
			r.Overload = append(r.Overload, o)
		}
	}
	return nil
}

// measure starts a cluster and its callers, and fills in the result.
func (o *overloadResult) measure(c config, dir string) error {
	g, err := openGroup(strings.TrimSuffix(o.System, "-dial"), dir, 3, func(*memberOptions) {})
	if err != nil {
		return err
	}
	defer g.close()

	leader, err := g.leader()
	if err != nil {
		return err
	}
	callers := g.members[leader]
	if o.System != "skiff" {
		if callers, err = startCallers(g.options[leader]); err != nil {
			return err
		}
		defer callers.kill()
	}

	request := loadRequest{ValueBytes: o.ValueBytes, Period: c.period()}
	if err := callers.askJSON("load", request, &o.Capacity); err != nil {
		return fmt.Errorf("measure the capacity: %w", err)
	}

	request.Ramp = &ramp{Capacity: o.Capacity.PutsPerSecond, Phase: 4 * c.period(), Seed: c.schedule.Seed}
	request.Profile = c.profile
	return o.runRamp(g, callers, request)
}

func (o *overloadResult) runRamp(g *group, callers *process, request loadRequest) error {
	termBefore, err := g.term()
	if err != nil {
		return err
	}

	memberPeak, callersPeak := sampleMemory(g.members...), sampleMemory(callers)
	err = callers.askJSON("load", request, &o.Phases)
	o.MemberPeakBytes, o.CallersPeakBytes = memberPeak(), callersPeak()
	if slices.Contains(g.members, callers) {
		o.CallersPeakBytes = 0
	}
	if err != nil {
		return fmt.Errorf("offer the load: %w", err)
	}

	term, err := g.term()
	o.Elections = term - termBefore
	return err
}

// sampleMemory samples the anonymous resident memory of processes until stop is called. stop returns
// the largest sample. The kernel's own peak would include etcd's mapped database.
func sampleMemory(processes ...*process) (stop func() uint64) {
	return samplePeak(100*time.Millisecond, func() (largest uint64) {
		for _, p := range processes {
			u, _ := p.use() // the next command finds out if the process has exited
			largest = max(largest, u.anonymousRSS)
		}
		return largest
	})
}

// loadRequest is the argument of the command "load".
type loadRequest struct {
	ValueBytes int
	Period     time.Duration // see config.period
	Ramp       *ramp         // nil measures the capacity
	Profile    string        // file for a CPU profile, or empty
}

// execLoad executes the command "load" in the callers' process. The reply is a capacity or the
// results of the phases, in JSON.
func execLoad(put putFunc, argument string) (string, error) {
	var q loadRequest
	err := json.Unmarshal([]byte(argument), &q)
	if err != nil {
		return "", err
	}

	stop, err := startProfile(q.Profile)
	if err != nil {
		return "", err
	}
	defer stop()

	var result any
	call := randomPut(put, q.ValueBytes)
	if q.Ramp != nil {
		result = q.Ramp.offer(call)
	} else if result, err = measureCapacity(call, q.Period); err != nil {
		return "", err
	}

	encoded, err := json.Marshal(result)
	return string(encoded), err
}

// startCallers starts a process with a client of the given member.
func startCallers(o memberOptions) (*process, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	return startProcess(program, append([]string{"callers"}, o.args()[1:]...))
}

// runCallers runs the process of startCallers. It executes "load" commands until standard input is
// closed.
func runCallers(args []string) error {
	o, err := parseMemberOptions(args)
	if err != nil {
		return fmt.Errorf("callers: %w", err)
	}
	put, err := dialMember(o)
	if err != nil {
		return fmt.Errorf("connect to member %d of %s: %w", o.index, o.system, err)
	}

	in := bufio.NewScanner(os.Stdin)
	for in.Scan() {
		printReply(execLoad(put, strings.TrimPrefix(in.Text(), "load ")))
	}
	return in.Err()
}

// dialMember connects to one member, with as many connections as in the part throughput. They stay
// open until the process exits.
func dialMember(o memberOptions) (putFunc, error) {
	if o.system != "etcd" {
		c, err := dialSkiffGroup(skiffAddresses(o.ports[o.index:o.index+1]), skiff.DialOptions{})
		return c.put, err
	}

	c := new(etcdClient)
	for range etcdConns {
		conn, err := dialEtcd(o.ports[o.nodes+o.index])
		if err != nil {
			return nil, err
		}
		c.conns = append(c.conns, conn)
	}
	return func(ctx context.Context, key, value []byte) error {
		_, err := c.conn().Put(ctx, string(key), string(value))
		return err
	}, nil
}
