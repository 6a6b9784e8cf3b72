package importleveldb

// Small limits give the tests many batches with little data.
func init() { batchSize, maxPending = 4<<10, 32<<10 }
