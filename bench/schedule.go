package main

import (
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"time"
)

// benchCase is a workload with a number of concurrent callers.
type benchCase struct {
	Workload string `json:"workload"`
	Callers  int    `json:"callers"`
}

func (c benchCase) String() string { return fmt.Sprintf("%s (callers: %d)", c.Workload, c.Callers) }

// subject is a running system under test. Each method returns only when the system is idle again,
// so that its background work does not run during another system's turn.
type subject interface {
	// begin prepares a case and warms it up. It returns errUnsupported if the system cannot run it.
	begin(c benchCase, slice time.Duration) error
	// slice runs the case for one slice.
	slice() error
	// end releases the resources of the case, and returns the results of its slices.
	end() (measurement, error)
}

// namedSubject is a subject with the name of its system.
type namedSubject struct {
	name string
	subject
}

// schedule defines how the systems alternate. In each round, every system runs for one time slice,
// in a seeded random order.
type schedule struct {
	Seed   uint64        `json:"seed"`
	Rounds int           `json:"rounds"`
	Slice  time.Duration `json:"slice_nanos"`
}

// turns returns, for each round, the order in which n systems run. It depends only on the seed and
// the label, so a case has the same order whichever other cases are selected.
func (s schedule) turns(label string, n int) [][]int {
	h := fnv.New64a()
	_, _ = h.Write([]byte(label)) // never fails
	r := rand.New(rand.NewPCG(s.Seed, h.Sum64()))

	rounds := make([][]int, s.Rounds)
	for i := range rounds {
		rounds[i] = r.Perm(n)
	}
	return rounds
}

// run measures one case on the subjects that support it. Only one subject runs at a time.
func (s schedule) run(ctx context.Context, c benchCase, subjects []namedSubject) (caseResult, error) {
	result := caseResult{benchCase: c}
	var able []namedSubject
	for _, e := range subjects {
		switch err := e.begin(c, s.Slice); err {
		case nil:
			able = append(able, e)
		case errUnsupported:
		default:
			return result, fmt.Errorf("%s: %w", e.name, err)
		}
	}

	for _, round := range s.turns(c.String(), len(able)) {
		for _, i := range round {
			if err := ctx.Err(); err != nil {
				return result, err
			}
			if err := able[i].slice(); err != nil {
				return result, fmt.Errorf("%s: %w", able[i].name, err)
			}
		}
	}

	for _, e := range able {
		m, err := e.end()
		if err != nil {
			return result, fmt.Errorf("%s: %w", e.name, err)
		}
		m.System = e.name
		result.Systems = append(result.Systems, m)
	}
	return result, nil
}
