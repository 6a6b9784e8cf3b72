package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
)

// throughputResult holds the results of the cases in which the systems alternate.
type throughputResult struct {
	Schedule schedule     `json:"schedule"`
	Keys     int          `json:"keys"`
	Baseline string       `json:"baseline,omitempty"` // the commit of the baseline systems
	Cases    []caseResult `json:"cases"`
}

// caseResult holds the measurements of all systems that ran a case. Rates with the same index come
// from the same round.
type caseResult struct {
	benchCase
	Systems []measurement `json:"systems"`
}

func (c caseResult) of(system string) (measurement, bool) {
	i := slices.IndexFunc(c.Systems, func(m measurement) bool { return m.System == system })
	if i < 0 {
		return measurement{}, false
	}
	return c.Systems[i], true
}

// ratio estimates how many times as fast system a is as b. It reports whether both ran the case.
func (c caseResult) ratio(a, b string) (estimate, bool) {
	ma, hasA := c.of(a)
	mb, hasB := c.of(b)
	return pairedRatio(ma.Rates, mb.Rates), hasA && hasB
}

func measureThroughput(ctx context.Context, c config, dir string, r *results) (err error) {
	r.Throughput, err = measureCases(ctx, c, dir, c.cases(), dataset{Keys: c.keys})
	return err
}

// measureCases opens all selected systems, and runs one case after the other on them. After an
// error, it returns the results so far.
func measureCases(ctx context.Context, c config, dir string, cases []benchCase, d dataset) (*throughputResult, error) {
	r := &throughputResult{Schedule: c.schedule, Keys: d.Keys, Baseline: c.baseline}

	open, err := openSubjects(ctx, c, dir, cases, d)
	defer func() {
		for _, p := range open {
			p.kill()
		}
	}()
	if err != nil {
		return r, err
	}

	for i, bc := range cases {
		progress("case %d of %d: %s", i+1, len(cases), bc)
		var subjects []namedSubject
		for _, s := range c.systems {
			if s.runs(bc) {
				subjects = append(subjects, namedSubject{s.name, remote{open[s.name]}})
			}
		}

		result, err := c.schedule.run(ctx, bc, subjects)
		if err != nil {
			return r, fmt.Errorf("%s: %w", bc, err)
		}
		if len(result.Systems) > 0 {
			r.Cases = append(r.Cases, result)
		}
	}

	if c.profile != "" { // a killed process would not finish the file
		for _, p := range open {
			err = errors.Join(err, p.stop())
		}
	}
	return r, err
}

// openSubjects starts a process for each system that has a case to run, one after the other. The
// caller must kill the processes, even after an error.
func openSubjects(
	ctx context.Context, c config, dir string, cases []benchCase, d dataset,
) (map[string]*process, error) {
	programs, err := buildPrograms(ctx, c.baseline, dir)
	if err != nil {
		return nil, err
	}

	open := map[string]*process{}
	for _, s := range c.systems {
		if !slices.ContainsFunc(cases, s.runs) {
			continue
		}

		progress("open %s", s.name)
		o := hostOptions{System: s.name, Dir: filepath.Join(dir, s.name), Data: d, Profile: c.profile}
		p, err := startProcess(programs.of(s), o.args())
		if err == nil {
			open[s.name] = p
			_, err = p.awaitStage("ready")
		}
		if err != nil {
			return open, fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return open, nil
}
