// Package txn implements transactions with optimistic concurrency control.
//
// A transaction takes no locks. It reads from one [View], overlaid with its own buffered writes,
// and records its reads in a read set. The commit is a single conditional write, which the state
// machine validates at the write's position in the Raft log. If all conditions hold, the
// transaction would have read the same data at that position, so transactions are serializable. If
// a condition fails, nothing is applied, and the caller retries.
//
// Invariants:
//   - The read set contains each key that was read from the view, with its version. Keys that were
//     found absent have version 0. Reading a key that the transaction itself has written does not
//     count. For the keys that an iterator has moved past, it keeps only their number.
//   - The read set contains each interval that an iterator has moved across. A move covers the keys
//     between its old and its new position, or up to the bound of the iterator's range if there is
//     no further key. So a key that another transaction inserts there (a phantom) is a conflict. An
//     iterator that never moved has read nothing.
//   - The whole read set comes from one view, so each key has one version in it.
//   - A commit validates each key in the read set (it still has the same version) and each interval
//     (no key in it was written or deleted since the view's version).
//   - The state machine remembers only recent writes. If an interval is too old to validate, the
//     transaction compares it with a new view, and commits with conditions on the new view.
//   - A caller that ignores errors cannot distinguish a failed read from the end of a range. So
//     after a failed read, a transaction with writes does not commit.
//   - The read set has a size limit. Beyond the limit, a transaction can still read, but cannot
//     commit writes.
//
// A [RetryLock] serializes the retries of transactions that conflict on the same key. It is
// advisory: no invariant depends on it.
package txn
