// Package skifftest runs clusters in tests, and injects faults into them.
//
// [New] starts a cluster of real nodes in the test's process, with a simulated in-memory network
// and disks. Three nodes are ready in a fraction of a second, and leave no files. They run the same
// code as in production, including elections and the Raft log. The test can inject network and disk
// faults:
//
//	c := skifftest.New(t, 3)
//	service := NewService(c.Client())        // the code under test
//	c.Kill(c.WaitLeader())                   // unsynced data may be lost
//	service.DoSomething()
//
// Each direction of a network link can be partitioned, or have latency, low bandwidth or packet
// loss ([Cluster.Cut], [Cluster.Partition], [Cluster.SetLink]). Nodes can crash, pause, restart and
// lose their disks ([Cluster.Kill], [Cluster.Pause], [Cluster.Restart], [Cluster.Wipe]). Disks can
// be full, slow, or fail ([Cluster.FillDisk], [Cluster.SlowDisk], [Cluster.FailDisk]). To inject
// random faults for a while, with the code under test running in other goroutines:
//
//	c.Shake(10 * time.Second)
//
// A client outlasts those faults by retrying. To make its calls fail and its locks expire, also call
// [Cluster.Outages].
//
// [WithService] runs a program that embeds the nodes, and restarts it with its node.
//
// [NewGroups] starts several clusters on the same machines, for services whose nodes share a
// [skiff.Network].
//
// # Seeds
//
// All random decisions depend on one seed: which faults Shake chooses, which packets are lost, what
// a crash leaves on a disk. A failing test logs the seed; a test that hangs or panics shows it only
// with -v. The command
//
//	SKIFFTEST_SEED=1234 go test -run TestMine
//
// repeats the same faults, in the same order and with the same durations. Leader elections and
// goroutine scheduling are not deterministic, so a rare failure may need several runs.
//
// # Clean-up
//
// When the test finishes, all nodes are killed. The test fails if a goroutine that a node or the
// cluster's client has started, directly or indirectly, is still running a minute later. That
// includes goroutines of a Logger or Transport that the test passes to nodes, but not goroutines
// started by the test's own calls. goleveldb's buffer pool (mpoolDrain) runs for a second after
// Close, and does not count. Tests with clusters may run in parallel.
//
// # Time
//
// A test can use a fake clock, in a [testing/synctest] bubble. Its time only advances when all
// goroutines are blocked. So a busy machine cannot delay heartbeats, and waiting takes no real
// time: a minute of faults takes a few seconds.
//
//	synctest.Test(t, func(t *testing.T) {
//		c := skifftest.New(t, 3)
//		service := NewService(c.Client())
//		c.Shake(time.Minute)
//		service.DoSomething()
//	})
//
// These rules apply in a bubble:
//   - Use only what was created in the bubble, including its t.
//   - A loop must sleep between its iterations (time.Sleep), or time does not advance.
//   - Do not sleep with a locked mutex that other goroutines need.
//   - A read from a real network counts as work, so time does not advance during it.
//   - On a slow or paused disk, only Raft log writes block, because goleveldb would block while it
//     holds mutexes.
//   - All goroutines, including the test's own, must exit before the bubble does, or synctest
//     panics.
//
// # Limits of the simulation
//
//   - The log store is simulated as a whole: every accepted write is durable, as raft-boltdb and
//     raft-wal guarantee.
//   - Connections to a killed node are reset at once, as if its process had died. A machine without
//     power would not respond at all; use Cut for that.
//   - The goroutines of a paused node run until they need its network or its disk.
//   - SetClock sets a node's wall clock. All nodes measure durations with the same monotonic clock:
//     the machine's or the bubble's.
package skifftest
