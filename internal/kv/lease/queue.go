package lease

import "container/heap"

// queue is a min-heap of leases, ordered by the time at which each is due for a checkpoint or for
// expiry. It implements heap.Interface.
type queue []*lease

func (q queue) Len() int           { return len(q) }
func (q queue) Less(i, j int) bool { return q[i].queuedDue.Before(q[j].queuedDue) }

func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].heapIndex, q[j].heapIndex = i, j
}

// Push implements heap.Interface. Only package heap calls it; other callers use add.
func (q *queue) Push(l any) {
	l.(*lease).heapIndex = len(*q)
	*q = append(*q, l.(*lease))
}

// Pop implements heap.Interface. Only package heap calls it; other callers use remove.
func (q *queue) Pop() any {
	last := len(*q) - 1
	l := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return l
}

// add inserts a lease, sorted by the time of its next checkpoint or its expiry.
func (q *queue) add(l *lease) {
	l.queuedDue = l.due()
	heap.Push(q, l)
}

func (q *queue) remove(l *lease) { heap.Remove(q, l.heapIndex) }

// first returns the lease that is due next, or nil. A renewal that changes only the memory does not
// update the heap, so first moves such a lease to its new position when it reaches the top.
func (q *queue) first() *lease {
	for len(*q) > 0 {
		l := (*q)[0]
		due := l.due()
		if !due.After(l.queuedDue) {
			return l
		}
		l.queuedDue = due
		heap.Fix(q, 0)
	}
	return nil
}
