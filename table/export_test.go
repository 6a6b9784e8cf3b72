package table

// BatchRows is the number of small rows in a full batch of PutAll.
const BatchRows = batchRows

// Queues returns the number of keys for which the table holds state.
func (t *Table[K, V]) Queues() int {
	t.updates.mu.Lock()
	defer t.updates.mu.Unlock()
	return len(t.updates.queues)
}
