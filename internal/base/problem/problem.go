// Package problem attaches typed values to errors, so that no code depends on an error's wording.
// Package protocol sends them with the error.
package problem

import (
	"errors"
	"slices"
)

// Problem says what is wrong, and where.
type Problem struct {
	Code   string `json:"code"`
	Member string `json:"member,omitempty"` // the address of the node concerned, if known
	Detail string `json:"detail,omitempty"` // for people
}

// The codes are part of the protocol.
const (
	// Why a request to a member has failed. The detail has a few words.
	Unreachable      = "unreachable"
	NoHandshake      = "no_handshake"
	OtherCluster     = "other_cluster"
	FailedOnFullDisk = "failed_on_full_disk"

	// Why TLS has refused a connection.
	TLSRequired        = "tls_required"
	TLSUnused          = "tls_unused"
	CertificateRefused = "certificate_refused" // by the member
	BadCertificate     = "bad_certificate"     // the detail is crypto/tls's message
	OutdatedToken      = "outdated_token"      // the member does not trust the token's secret

	// Why a node is not ready.
	DiskHung        = "disk_hung"
	CatchingUp      = "catching_up"
	OrphanedReplica = "orphaned_replica"
	NeedsOperator   = "needs_operator"

	// Why a request was refused.
	NoSpaceForDeletions = "no_space_for_deletions"
	NoSuccessor         = "no_successor"
	TooManyWatches      = "too_many_watches"
	OutOfCPU            = "out_of_cpu"

	// The node's metrics have the failure of a client's writes; see protocol.MethodResubmit.
	Counted = "counted"

	// The size limits that a request exceeds. Each code is the name of an option.
	MaxKeySize   = "MaxKeySize"
	MaxValueSize = "MaxValueSize"
	MaxBatchSize = "MaxBatchSize"
	MaxReadSet   = "MaxReadSet"
)

// With returns an error that has the text of err, matches the same errors, and carries problems.
func With(err error, problems ...Problem) error { return &carrier{err, problems} }

// Mark is [With] for a problem that has only a code.
func Mark(code string, err error) error { return With(err, Problem{Code: code}) }

// All returns the problems that err carries, the outermost first.
func All(err error) []Problem {
	var c collector
	_ = errors.Is(err, &c) // unlike errors.As, it visits every error, also in wrappers without Unwrap
	return c.found
}

// Find returns the first problem of err that has one of the codes.
func Find(err error, codes ...string) (Problem, bool) {
	for _, p := range All(err) {
		if slices.Contains(codes, p.Code) {
			return p, true
		}
	}
	return Problem{}, false
}

// Has reports whether err carries a problem with one of the codes.
func Has(err error, codes ...string) bool {
	_, found := Find(err, codes...)
	return found
}

type carrier struct {
	error
	problems []Problem
}

func (e *carrier) Unwrap() error { return e.error }

// Is matches nothing. It hands the problems to [All].
func (e *carrier) Is(target error) bool {
	if c, ok := target.(*collector); ok {
		c.found = append(c.found, e.problems...)
	}
	return false
}

type collector struct{ found []Problem }

func (*collector) Error() string { return "problem collector" }
