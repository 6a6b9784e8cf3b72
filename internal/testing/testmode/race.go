//go:build race

// Package testmode reports the mode in which tests run: whether the race detector is on, which
// makes them many times slower, and whether to run all cases or a sample.
package testmode

// Race is true with -race.
const Race = true
