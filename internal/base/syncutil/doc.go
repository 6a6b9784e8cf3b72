// Package syncutil provides concurrency primitives that the standard library lacks:
//   - [Group] is a WaitGroup whose Go may be called during and after Wait.
//   - [Coalescer] shares the runs of a slow function. Unlike singleflight, it never joins a run
//     that started before the call. Linearizable reads depend on that.
//   - [Deadlines] shares timeout contexts, since a context and a timer per call cost more than a
//     read.
//   - [Every] repeats work at an interval, and [Sleep] waits once. Both stop with their context.
//   - [Signal] wakes a goroutine without blocking.
package syncutil
