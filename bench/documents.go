package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// documentsResult is the result of the part documents.
type documentsResult struct {
	StoredMiB int              `json:"stored_mib"`
	Baseline  string           `json:"baseline,omitempty"` // the commit of the baseline systems
	Series    []documentSeries `json:"series"`
}

// documentSeries holds the runs of one system in one case. Runs with the same index in two series
// come from the same round.
type documentSeries struct {
	Case   documentCase   `json:"case"`
	System string         `json:"system"`
	Runs   []documentCost `json:"runs"`
}

// documentSystems returns the systems of the part documents. etcd is called over TCP, so Skiff is
// too.
func (c config) documentSystems() []string {
	if c.baseline != "" {
		return c.selectedOr("skiff-dial", "baseline-dial")
	}
	return c.selectedOr("skiff-dial", "etcd", "goleveldb-tuned")
}

func (c config) selectedDocumentCases() []documentCase {
	return slices.DeleteFunc(slices.Clone(documentCases), func(d documentCase) bool {
		return !c.selects(benchCase{string(d), d.callers()})
	})
}

// measureDocuments gives each system one run per round and case, each on a new cluster. Slices would
// not do here: most of them would miss the compactions, and so would their median.
func measureDocuments(ctx context.Context, c config, dir string, r *results) error {
	programs, err := buildPrograms(ctx, c.baseline, dir)
	if err != nil {
		return err
	}

	names := c.documentSystems()
	r.Documents = &documentsResult{StoredMiB: c.documents, Baseline: c.baseline}
	for _, docCase := range c.selectedDocumentCases() {
		rounds := c.schedule.turns(string(docCase), len(names))
		rounds = rounds[:(len(rounds)+1)/2] // a run takes far longer than a slice

		series := make([]documentSeries, len(names))
		for i, name := range names {
			series[i] = documentSeries{Case: docCase, System: name}
		}

		for _, i := range slices.Concat(rounds...) {
			s := &series[i]
			progress("%s, %s: run %d of %d", docCase, s.System, len(s.Runs)+1, len(rounds))
			run := documentRun{
				System:    s.System,
				Dir:       filepath.Join(dir, s.System),
				Case:      docCase,
				StoredMiB: c.documents,
			}

			cost, err := run.inChild(programs)
			if err := errors.Join(err, ctx.Err()); err != nil {
				return fmt.Errorf("%s, %s: %w", docCase, s.System, err)
			}
			s.Runs = append(s.Runs, cost)
		}
		r.Documents.Series = append(r.Documents.Series, series...)
	}
	return nil
}

// inChild executes the run in a new process, and removes its data.
func (run documentRun) inChild(programs programs) (cost documentCost, err error) {
	s, err := systemNamed(run.System)
	if err != nil {
		return cost, err
	}
	p, err := startProcess(programs.of(s), []string{"documents"})
	if err != nil {
		return cost, err
	}

	err = p.askJSON("run", run, &cost)
	p.kill()
	return cost, errors.Join(err, os.RemoveAll(run.Dir))
}
