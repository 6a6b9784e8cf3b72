package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// maxVoterCheck bounds the time that a failed command spends counting voters. It exceeds the 2 s
// that a node waits for an unresponsive member by default.
const maxVoterCheck = 3 * time.Second

// noLeaderError is an ErrNoLeader plus the status of the voters, as one node reported it right
// after the error.
type noLeaderError struct {
	error
	voters []skiff.MemberStatus
}

func (e *noLeaderError) Unwrap() error { return e.error }

// withVoters adds the status of the voters to an ErrNoLeader, if a node reports it in time. The
// status cannot be derived from the error: a client also tries nonvoters, and may time out before
// it has tried all nodes.
func withVoters(ctx context.Context, db *skiff.DB, timeout time.Duration, err error) error {
	_, hasVoters := errors.AsType[*noLeaderError](err)
	if hasVoters || OutcomeOf(err).Kind != "no_leader" || errors.Is(ctx.Err(), context.Canceled) {
		return err
	}

	// The request has usually used up the deadline of ctx.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(timeout, maxVoterCheck))
	defer cancel()
	members, peersErr := db.Cluster().Peers(ctx)
	voters := slices.DeleteFunc(members, func(m skiff.MemberStatus) bool { return !m.Voter })
	// If this cluster has a leader, then either the election is over, or err came from the other
	// cluster of a link or mirror. In both cases these voters do not explain err.
	hasLeader := slices.ContainsFunc(voters, func(m skiff.MemberStatus) bool { return m.Role == skiff.StateLeader })

	if peersErr != nil || len(voters) == 0 || hasLeader {
		return err
	}
	return &noLeaderError{err, voters}
}

// NoSuccessor reports whether an ErrNoLeader comes from a leader that cannot leave, because the
// other voters refuse the leadership.
func NoSuccessor(err error) bool {
	return errors.Is(err, skiff.ErrPeerRefused) && problem.Has(err, problem.NoSuccessor)
}

// noLeader summarizes ErrNoLeader. If withVoters has added the status of the voters, the summary
// tells a lost quorum from an election in progress.
func noLeader(err error) string {
	e, ok := errors.AsType[*noLeaderError](err)
	switch {
	case !ok && NoSuccessor(err):
		return "no successor: the leader must hand over first, but no other voter takes over. " +
			"If one is weakened, run 'skiff weaken ADDRESS --for 0'."
	case !ok:
		return "no leader: the cluster has no quorum, or an election is in progress. 'skiff peers' shows which nodes are down."
	}

	// The other cluster is at a voter's address, or at another address in the client's list.
	twoClusters := errors.Is(err, rpc.ErrOtherCluster)
	var down []nodeProblem
	var reachable []string
	for _, v := range e.voters {
		if v.Cause != nil {
			down = append(down, nodeProblem{address.Short(v.Address), v.Cause.Detail})
			twoClusters = twoClusters || v.Cause.Code == problem.OtherCluster
		} else {
			reachable = append(reachable, address.Short(v.Address))
		}
	}

	up := len(reachable)
	verb := "are"
	if up == 1 {
		verb = "is"
	}
	count := fmt.Sprintf("%d of %d voters %s reachable", up, len(e.voters), verb)
	if len(down) > 0 {
		count += " (" + listProblems(down) + ")"
	}

	switch {
	case up > len(e.voters)/2:
		return "no leader: " + count + ", enough for a quorum, but none is elected yet."
	case twoClusters && up > 0:
		return fmt.Sprintf("another cluster: after a recovery or a restore, stop the old node (%s). Its cluster has no quorum: %s.",
			strings.Join(reachable, ", "), count)
	}
	return "no quorum: " + count + "."
}

// unreachable summarizes ErrUnreachable by listing the nodes that were tried, with their causes. It
// returns "" if err names no node.
func unreachable(err error) string {
	var down []nodeProblem
	advice := "Check the address, and that the node is running."
	if problem.Has(err, problem.NoHandshake) {
		advice = "Check that the address is not that of --http, and that the node is not frozen."
	}
	for _, p := range problem.All(err) {
		node := address.Short(p.Member)
		isListed := slices.ContainsFunc(down, func(earlier nodeProblem) bool { return earlier.node == node })
		if p.Member != "" && !isListed && (p.Code == problem.Unreachable || p.Code == problem.NoHandshake) {
			down = append(down, nodeProblem{node, p.Detail})
		}
	}

	if len(down) == 0 {
		return ""
	}
	return "cannot reach " + listProblems(down) + ". " + advice
}

// nodeProblem is the address of a node, and a short reason why a request to it failed.
type nodeProblem struct{ node, cause string }

// maxListed is the number of nodes that an error summary names for one cause.
const maxListed = 3

// listProblems groups nodes by cause, as in "a:1, b:1: connection refused; c:1: timeout".
func listProblems(problems []nodeProblem) string {
	var order []string
	nodes := map[string][]string{}
	for _, p := range problems {
		if nodes[p.cause] == nil {
			order = append(order, p.cause)
		}
		nodes[p.cause] = append(nodes[p.cause], p.node)
	}

	groups := make([]string, len(order))
	for i, cause := range order {
		listed := strings.Join(nodes[cause][:min(len(nodes[cause]), maxListed)], ", ")
		if more := len(nodes[cause]) - maxListed; more > 0 {
			listed += fmt.Sprintf(" and %d more", more)
		}
		groups[i] = listed + ": " + cause
	}
	return strings.Join(groups, "; ")
}
