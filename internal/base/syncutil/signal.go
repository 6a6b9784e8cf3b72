package syncutil

// Signal wakes the receiver of c without blocking. c must have a buffer of one, so that signals
// coalesce while the receiver is busy, and the last one is never lost.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
