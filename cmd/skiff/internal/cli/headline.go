package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// headlines lists the one-line summaries that [Report] prints above the most common errors. The
// first matching row wins, so outcomes are listed before causes, and causes before their symptoms.
// A summary may be empty. docs/troubleshooting.md has a row for each summary.
var headlines = []struct {
	matches func(error) bool
	summary func(error) string
}{
	{matchesAny(skiff.ErrUnknownOutcome), unknownOutcome},
	{matchesAny(skiff.ErrNotEverywhere), func(error) string { return "" }}, // the write was applied
	{matchesAny(leveldb.ErrNotFound), keyNotFound},
	{matchesAny(skiff.ErrDenied), withReason("permission denied", skiff.ErrDenied)},
	{matchesAny(skiff.ErrConflict), withReason("conflict", skiff.ErrConflict)},
	{matchesAny(skiff.ErrTooLarge), withReason("too large", skiff.ErrTooLarge)},
	{matchesAny(skiff.ErrInUse), directoryInUse},
	{matchesAny(skiff.ErrNoSpace), noSpace},
	{matchesAny(syscall.ENOSPC, syscall.EDQUOT), diskFull},
	{failedOnFullDisk, nodeDiskFull},
	{matchesAny(skiff.ErrNoLeader), noLeader},
	{matchesAny(skiff.ErrUnreachable), unreachable},
	{matchesAny(skiff.ErrPeerRefused), wrongCertificate},
}

// headline returns a one-line summary of err, or "" if err is not a common error.
func headline(err error) string {
	if _, explained := errors.AsType[*explainedError](err); explained || OutcomeOf(err).Kind == "usage" {
		return ""
	}
	for _, h := range headlines {
		if !h.matches(err) {
			continue
		}

		summary := h.summary(err)
		if _, certain := errors.AsType[*notAppliedError](err); certain && summary != "" {
			summary += " The write was not applied."
		}
		return summary
	}
	return ""
}

// summarySuffices reports whether the one-line summary of err contains the complete reason, so that
// the full error need not be printed. That is the case if the cluster rejected a single request,
// and the full error adds no context such as a line number, or the setting of a limit.
func summarySuffices(err error) bool {
	if e, ok := err.(*notAppliedError); ok { //nolint:errorlint // any other wrapper adds context
		err = e.error
	}
	switch err.(type) { //nolint:errorlint // as above
	case *KeyError, *skiff.Error:
		rejected := matchesAny(leveldb.ErrNotFound, skiff.ErrDenied, skiff.ErrConflict, skiff.ErrTooLarge)
		return rejected(err) && !errors.Is(err, skiff.ErrUnknownOutcome) &&
			len(Messages(err)) == 1 && exceededLimits(err) == nil
	}
	return false
}

// matchesAny returns a function that reports whether an error matches any of the targets.
func matchesAny(targets ...error) func(error) bool {
	return func(err error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
}

// notAppliedError marks the error of a command that certainly changed no key. ErrNotApplied alone
// does not prove that: it may refer to only the last of many writes, as in a load.
type notAppliedError struct{ error }

func (e *notAppliedError) Unwrap() error { return e.error }

// WithoutHeadline marks an error that states its own diagnosis, which a summary of its cause would
// contradict.
func WithoutHeadline(err error) error { return &explainedError{err} }

type explainedError struct{ error }

func (e *explainedError) Unwrap() error { return e.error }

// KeyError adds the affected key to an error.
type KeyError struct {
	Key []byte
	Err error
}

func (e *KeyError) Error() string { return fmt.Sprintf("%.100q: %v", e.Key, e.Err) }
func (e *KeyError) Unwrap() error { return e.Err }

// keyNotFound summarizes ErrNotFound. It returns "" if err does not name the key.
func keyNotFound(err error) string {
	if e, ok := errors.AsType[*KeyError](err); ok {
		return fmt.Sprintf("not found: key %.100q does not exist.", e.Key)
	}
	return ""
}

// unknownOutcome summarizes ErrUnknownOutcome, and suggests "skiff resolve" if the cluster can
// still look up the write.
func unknownOutcome(err error) string {
	summary := "unknown outcome: the write may or may not have been applied."
	if token := tokenOf(err); token != "" && !errors.Is(err, skiff.ErrSessionExpired) {
		return fmt.Sprintf("%s Before you retry, run 'skiff resolve %s'.", summary, token)
	}
	return summary + " Check its effect before you retry."
}

// quotedText matches a string in double quotes, as %q prints it.
var quotedText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// withoutQuoted blanks out quoted text, so that a key is never mistaken for part of the message. It
// preserves offsets.
func withoutQuoted(text string) string {
	return quotedText.ReplaceAllStringFunc(text, func(q string) string { return strings.Repeat("_", len(q)) })
}

// withReason returns a function that summarizes an error as "title: reason.". The reason is the
// text that follows the sentinel's message, without a "refused by ADDRESS". Errors from other nodes
// arrive as a sentinel plus text, so there is no typed error to take the reason from.
func withReason(title string, sentinel error) func(error) string {
	return func(err error) string {
		marker := sentinel.Error() + ": "
		for _, line := range errorLines(err) {
			if i := strings.Index(withoutQuoted(line), marker); i >= 0 {
				return title + ": " + refusedBy.ReplaceAllString(line[i+len(marker):], "") + "."
			}
		}
		return title + "."
	}
}

// directoryInUse summarizes ErrInUse, and names the process that holds the lock if err does.
func directoryInUse(err error) string {
	e, ok := errors.AsType[*datadir.InUseError](err)
	if !ok {
		return withReason("directory in use", skiff.ErrInUse)(err)
	}
	process, _, _ := strings.Cut(e.Holder, ", ")
	return fmt.Sprintf("directory in use: %s is locked by %s. Stop that process first, or use another directory.",
		e.Dir, process)
}

// noSpace summarizes a write or compaction that was rejected to keep a disk from filling up.
func noSpace(err error) string {
	if problem.Has(err, problem.NoSpaceForDeletions) {
		return "disk full: the cluster is read-only. There is no space even for deletions: free other space on the disks, or enlarge them."
	}
	if errors.Is(err, skiff.ErrNotApplied) {
		return "disk full: the cluster is read-only. Delete keys and run 'skiff compact', or add disk space."
	}
	return "disk full: a node has too little free space for this command."
}

// diskFull summarizes an out-of-space error from the local file system.
func diskFull(err error) string {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Sprintf("disk full: no space left for %s. Free some space and try again.", e.Path)
	}
	return "disk full: no space left on this machine. Free some space and try again."
}

// nodeWithFullDisk returns the address of a node that stopped because its disk is full, or "".
func nodeWithFullDisk(err error) string {
	if e, ok := errors.AsType[*skiff.Error](err); ok && errors.Is(e, skiff.ErrFailed) && e.Node != "" {
		err = problem.With(err, errs.Cause(e.Node, e))
	}
	p, _ := problem.Find(err, problem.FailedOnFullDisk)
	return address.Short(p.Member)
}

func failedOnFullDisk(err error) bool { return nodeWithFullDisk(err) != "" }

// nodeDiskFull summarizes the error of a node that has stopped because its disk is full.
func nodeDiskFull(err error) string {
	return fmt.Sprintf("disk full: %s has stopped because it has no space left. Free some space there.",
		nodeWithFullDisk(err))
}

// refusedBy matches the beginning of a refused connection's error, which a summary omits.
var refusedBy = regexp.MustCompile(`refused(?: by|:) /\S+?:? `)

// tlsProblems maps the problems of TLS to summaries. %s is the node's address. The substrings are
// from the messages of crypto/x509.
var tlsProblems = []struct{ code, substring, summary string }{
	{problem.TLSRequired, "", "credentials required: %s accepts only TLS connections. Use --token-file."},
	{problem.TLSUnused, "", "TLS mismatch: %s does not use TLS."},
	{problem.CertificateRefused, "", "wrong certificate: %s rejects the client certificate as untrusted or expired."},
	{problem.BadCertificate, "signed by unknown authority",
		"wrong certificate: the certificate of %s is not signed by a trusted CA."},
	{problem.BadCertificate, "expired or is not yet valid",
		"wrong certificate: the certificate of %s has expired or is not valid yet."},
	{problem.BadCertificate, "certificate is valid for", otherHostName},
	{problem.BadCertificate, "certificate is not valid for any names", otherHostName},
	{problem.BadCertificate, "doesn't contain any IP SANs", otherHostName},
	{problem.BadCertificate, "certificate", "wrong certificate: the TLS handshake with %s failed."},
}

const otherHostName = "wrong certificate: the certificate of %s is for another host name."

// wrongCertificate summarizes a connection that was refused because of TLS. It returns "" if the
// connection was refused for another reason.
func wrongCertificate(err error) string {
	for _, p := range problem.All(err) {
		for _, known := range tlsProblems {
			if p.Code == known.code && strings.Contains(p.Detail, known.substring) {
				return fmt.Sprintf(known.summary, address.Short(p.Member))
			}
		}
	}
	return ""
}
