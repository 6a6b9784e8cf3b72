package table

// BatchRows is the number of small rows in a full batch of PutAll.
const BatchRows = batchRows

// Queues returns the number of keys for which the table holds state.
func (t *Table[K, V]) Queues() int {
	t.updates.mu.Lock()
	defer t.updates.mu.Unlock()
	return len(t.updates.queues)
}

// HasEvaluation reports whether the index keeps an evaluation of unindexed rows in memory.
func (x *Index[I, K, V]) HasEvaluation() bool { return x.raw.evaluated.Load() != nil }

// SharedItems returns the number of entries and failures in that evaluation, which must be finished.
func (x *Index[I, K, V]) SharedItems() int {
	u := x.raw.evaluated.Load().result
	return len(u.entries) + len(u.failed)
}
