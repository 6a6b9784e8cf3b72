// Package powercut cuts the power of nodes and outboxes on real file systems, and checks that no
// acknowledged write is lost. It has only tests.
//
// The test process owns the disks; see package loopdisk. For each boot it starts itself again as a
// workload, which verifies the data of the earlier boots, and then writes until the power fails.
package powercut
