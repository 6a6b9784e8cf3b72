package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"
)

// measureTenfold repeats the cases of the part throughput that have ten times the data.
func measureTenfold(ctx context.Context, c config, dir string, r *results) error {
	c.workloads = regexp.MustCompile("ten times the data$")
	var gets results
	err := measureThroughput(ctx, c, dir, &gets)
	r.Tenfold = gets.Throughput
	return err
}

// latestThroughput returns the part throughput, with the cases that a later run of the part tenfold
// has repeated. It replaces whole cases, because a ratio needs rates from the same rounds.
func (r results) latestThroughput() *throughputResult {
	if r.Throughput == nil {
		return r.Tenfold
	}
	if !r.tenfoldIsLater() {
		return r.Throughput
	}
	latest := *r.Throughput
	latest.Cases = slices.Clone(latest.Cases)
	for _, repeated := range r.Tenfold.Cases {
		i := slices.IndexFunc(latest.Cases, func(c caseResult) bool { return c.benchCase == repeated.benchCase })
		if i < 0 {
			latest.Cases = append(latest.Cases, repeated)
		} else {
			latest.Cases[i] = repeated
		}
	}
	return &latest
}

// latestCases returns the cases of latestThroughput, if there are any.
func (r results) latestCases() []caseResult {
	if latest := r.latestThroughput(); latest != nil {
		return latest.Cases
	}
	return nil
}

func (r results) tenfoldIsLater() bool {
	when := map[string]time.Time{}
	for _, run := range r.Runs {
		when[run.Part] = run.When
	}
	return r.Tenfold != nil && when["tenfold"].After(when["throughput"])
}

// tenfoldNote says which figures of the report are from the part tenfold.
func (r results) tenfoldNote() string {
	if !r.tenfoldIsLater() {
		return ""
	}
	t := r.Tenfold
	return fmt.Sprintf("%d cases with ten times the data are from the part `tenfold`: %s keys, %d rounds of %v.",
		len(t.Cases), count(10*t.Keys), t.Schedule.Rounds, t.Schedule.Slice)
}
