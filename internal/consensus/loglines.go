package consensus

import (
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// remindAfter is the interval at which a persistent problem is logged again.
const remindAfter = 10 * time.Minute

// noisyMessages lists the messages, some of them errors, that raft logs several times a second
// while a peer is down, while there is no quorum, or during shutdown. Messages with debugOnly set
// are always demoted to the debug level, because liveness logs each outage and recovery. The other
// messages keep their level once per remindAfter, and are demoted otherwise.
var noisyMessages = map[string]struct{ debugOnly bool }{
	"failed to heartbeat to":                    {debugOnly: true},
	"failed to appendEntries to":                {debugOnly: true},
	"failed to pipeline appendEntries":          {debugOnly: true},
	"failed to start pipeline replication to":   {debugOnly: true},
	"failed to contact":                         {debugOnly: true},
	"failed to make requestVote RPC":            {debugOnly: true},
	"failed to flush response":                  {debugOnly: true},
	"no known peers, aborting election":         {debugOnly: true}, // membership.waitingFor explains it
	"pipelining replication":                    {debugOnly: true},
	"aborting pipeline replication":             {debugOnly: true},
	"peer has newer term, stopping replication": {debugOnly: true},
	"skipping application of old log":           {debugOnly: true}, // after a restart, if no entry is new

	"heartbeat timeout reached, starting election":           {},
	"Election timeout reached, restarting election":          {},
	"entering candidate state":                               {},
	"pre-vote campaign failed, waiting for election timeout": {},
	"not part of stable configuration, aborting election":    {},

	"rejecting pre-vote request since node is not a voter":          {},
	"rejecting pre-vote request since node is not in configuration": {},
	"rejecting pre-vote request since our last index is greater":    {},
	"rejecting pre-vote request since our last term is greater":     {},
	"rejecting pre-vote request since we have a leader":             {},
	"rejecting vote request since node is not a voter":              {},
	"rejecting vote request since node is not in configuration":     {},
	"rejecting vote request since our last index is greater":        {},
	"rejecting vote request since our last term is greater":         {},
	"rejecting vote request since we have a leader":                 {},

	"failed to decode incoming command": {}, // a peer stopped in the middle of a message
	"failed to send snapshot to":        {},
	"failed to install snapshot":        {},
	"installSnapshot rejected to":       {},
}

// isHarmless reports whether arg is an error that raft logs although nothing is wrong: a peer needs a
// snapshot or older entries, which it gets, or a peer or this node has stopped in the middle of a
// message.
func isHarmless(arg any) bool {
	err, ok := arg.(error)
	return ok && slices.ContainsFunc([]error{
		raft.ErrLogNotFound, io.ErrUnexpectedEOF, syscall.ECONNRESET, net.ErrClosed, raft.ErrTransportShutdown,
	}, func(harmless error) bool { return errors.Is(err, harmless) })
}

// routineMessages are the beginnings of warnings that raft logs in a healthy cluster: candidates
// compete, a nonvoter starts before its leader, and a new leader probes for the end of a follower's
// log. If no leader results, the node warns that it is not ready.
var routineMessages = []string{
	"rejecting pre-vote request", "rejecting vote request", "duplicate requestVote",
	"Election timeout reached", "new leader elected",
	"not part of stable configuration", "heartbeat timeout reached, not part of a stable configuration",
	"appendEntries rejected, sending older logs",
}

// isRoutine reports whether raft warns about a normal step of a start or an election.
func isRoutine(msg string, args []any) bool {
	// raft logs the address of the last leader with this message. It is empty if there was none.
	if msg == "heartbeat timeout reached, starting election" {
		return slices.Contains(args, any(raft.ServerAddress("")))
	}
	return slices.ContainsFunc(routineMessages, func(start string) bool { return strings.HasPrefix(msg, start) })
}

// repeatFilter records when each of the noisyMessages was last logged. It is safe for concurrent
// use.
type repeatFilter struct {
	mu     sync.Mutex
	latest map[string]time.Time
}

// level returns the level at which to log one of raft's messages now.
func (r *repeatFilter) level(level hclog.Level, msg string) hclog.Level {
	rule, noisy := noisyMessages[msg]
	if !noisy || level <= hclog.Debug {
		return level
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	loggedAt, logged := r.latest[msg]
	loggedRecently := logged && time.Since(loggedAt) < remindAfter
	if rule.debugOnly || loggedRecently {
		return hclog.Debug
	}
	r.latest[msg] = time.Now()
	return level
}
