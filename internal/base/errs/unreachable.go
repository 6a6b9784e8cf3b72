package errs

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/skiffdb/skiff/internal/base/problem"
)

// Unreachable returns an ErrUnreachable that carries the node's address and the [Cause].
func Unreachable(node string, cause error) error {
	return problem.With(fmt.Errorf("%w: %s: %w", ErrUnreachable, node, cause), Cause(node, cause))
}

// networkCauses maps the messages of the standard library and the system to a few words. They have
// no types after they have crossed the network. The first match wins.
var networkCauses = []struct{ substring, cause string }{
	{"connection refused", "connection refused"},
	{"actively refused", "connection refused"}, // Windows
	{"no such host", "unknown host"},
	{"no route to host", "no route to host"},
	{"network is unreachable", "network is unreachable"},
	{"deadline exceeded", "timeout"},
	{"timeout", "timeout"},
	{"certificate", "wrong certificate"},
}

// Cause says in a few words why a request to a node has failed with err.
func Cause(node string, err error) problem.Problem {
	if p, found := problem.Find(err, problem.Unreachable, problem.NoHandshake, problem.OtherCluster); found {
		p.Member = node
		return p
	}

	text := err.Error()
	p := problem.Problem{Code: problem.Unreachable, Member: node, Detail: "no answer"}
	switch {
	case strings.Contains(text, syscall.ENOSPC.Error()), strings.Contains(text, syscall.EDQUOT.Error()):
		p.Code, p.Detail = problem.FailedOnFullDisk, "disk full"
	case errors.Is(err, ErrFailed):
		p.Detail = "failed"
	case errors.Is(err, ErrNotRunning):
		p.Detail = "stopped"
	default:
		for _, c := range networkCauses {
			if strings.Contains(text, c.substring) {
				p.Detail = c.cause
				break
			}
		}
	}
	return p
}
