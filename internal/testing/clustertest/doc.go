// Package clustertest provides in-process clusters and assertions for this module's tests. Its
// subpackages contain the cluster tests, one package per subject.
//
// Users of the library test with package skifftest, which injects more kinds of faults but exposes
// fewer internals.
package clustertest
