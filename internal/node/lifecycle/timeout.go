package lifecycle

import "time"

// StopTimeout returns the time that skiff.Node.Run and 'skiff serve' give a node to stop, by its
// options LeaveOnStop and Nonvoter.
//
// Ten seconds suffice for a leadership transfer and the last fsync. A node that may have a vote to pass
// on gets 18, because giving up can cost the quorum. With the 11 s that web.Serve gives to requests,
// that fits into the default grace period of a Kubernetes pod, 30 s.
func StopTimeout(leaveOnStop, nonvoter bool) time.Duration {
	if leaveOnStop && !nonvoter {
		return 18 * time.Second
	}
	return 10 * time.Second
}
