// Package cluster implements the commands that administer a running cluster: membership, placement,
// statistics, benchmarks and access control.
package cluster
