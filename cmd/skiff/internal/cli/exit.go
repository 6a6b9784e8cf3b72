package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// Outcome is the exit code of a command, and the kind of its error.
type Outcome struct {
	Code int
	Kind string
}

// OutcomeOf maps an error to its exit code and kind, as "skiff help exit-codes" lists them. If err
// matches several cases, the first one wins.
func OutcomeOf(err error) Outcome {
	var usage *usageError
	var option *skiff.OptionError
	var command *commandError
	switch {
	case err == nil:
		return Outcome{0, "ok"}
	case errors.As(err, &command): // the child of "skiff lock"; codes follow shell conventions
		return Outcome{command.code, "command"}
	// ErrCursor means an invalid cursor in "watch --after".
	case errors.As(err, &usage), errors.As(err, &option), errors.Is(err, skiff.ErrCursor):
		return Outcome{2, "usage"}
	case errors.Is(err, skiff.ErrUnknownOutcome): // whatever the cause
		return Outcome{8, "unknown_outcome"}
	case errors.Is(err, skiff.ErrNotEverywhere): // applied, but short of the --commit level
		return Outcome{10, "not_everywhere"}
	case errors.As(err, new(*noAnswerError)):
		return Outcome{5, "no_leader"}
	case errors.Is(err, leveldb.ErrNotFound), errors.Is(err, skiff.ErrNotMember), errors.Is(err, ErrNoSuchPermission),
		errors.Is(err, link.ErrNoPartner), errors.Is(err, mirror.ErrNoMirror), errors.Is(err, skiff.ErrLeaseEnded):
		return Outcome{3, "not_found"}
	case errors.Is(err, skiff.ErrDenied):
		return Outcome{9, "denied"}
	case errors.Is(err, skiff.ErrConflict):
		return Outcome{4, "conflict"}
	case errors.Is(err, skiff.ErrNoLeader):
		return Outcome{5, "no_leader"}
	case errors.Is(err, skiff.ErrQuorum):
		return Outcome{5, "quorum"}
	case errors.Is(err, ErrUnhealthy):
		return Outcome{5, "unhealthy"}
	case errors.Is(err, skiff.ErrUnreachable):
		return Outcome{6, "unreachable"}
	case errors.Is(err, skiff.ErrPeerRefused):
		return Outcome{7, "refused"}
	}
	return Outcome{1, "error"}
}

// ErrUnhealthy means that a cluster commits no writes, that replicas have different data, or that
// their data cannot be compared. The replicas are the nodes of a cluster, or a mirror's source and
// target.
var ErrUnhealthy = errors.New("cluster is unhealthy")

// usageError is an error in the command line or the configuration.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// Usagef formats an error in the command line or the configuration. Its exit code is 2.
func Usagef(format string, args ...any) error {
	return &usageError{fmt.Errorf(format, args...)}
}

// noAnswerError is an ErrNotMember that must not have the exit code 3, see [NotFoundMeansAbsent].
type noAnswerError struct{ error }

func (e *noAnswerError) Unwrap() error { return e.error }

// NotFoundMeansAbsent marks a command whose exit code 3 is an answer about data, such as that a key
// is absent. A node that is still joining cannot know that, so the command then exits with 5.
func NotFoundMeansAbsent(cmd *cobra.Command) *cobra.Command {
	runE := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := runE(cmd, args)
		if errors.Is(err, skiff.ErrNotMember) {
			return &noAnswerError{err}
		}
		return err
	}
	return cmd
}

// commandError carries the exit code of the child process of "skiff lock". The child has printed
// its own error message.
type commandError struct{ code int }

func (e *commandError) Error() string { return fmt.Sprintf("exit code %d", e.code) }

// ExitWith returns an error that makes skiff exit with the exit code of a child process. [Report]
// prints nothing for it.
func ExitWith(code int) error { return &commandError{code} }

// reportedError wraps an error whose message was already printed.
type reportedError struct{ error }

func (e *reportedError) Unwrap() error { return e.error }

// AlreadyReported wraps an error whose message the command has already printed. The result only
// determines the exit code.
func AlreadyReported(err error) error { return &reportedError{err} }

// jsonError is the JSON format of errors that the help describes.
type jsonError struct {
	Error          string      `json:"error"`
	Kind           string      `json:"kind"`
	Exit           int         `json:"exit"`
	UnknownOutcome bool        `json:"unknown_outcome,omitempty"`
	NotApplied     bool        `json:"not_applied,omitempty"`
	Token          skiff.Token `json:"token,omitempty"`
}

// Report prints err as text or, with asJSON, as JSON. In text, a common error is preceded by a
// one-line summary (see headlines). On a terminal, the full error is omitted if it would only
// repeat the summary. Scripts and logs always get both, since they may match either line.
func Report(w io.Writer, err error, asJSON bool) {
	var reported *reportedError
	if command := new(commandError); err == nil || errors.As(err, &reported) || errors.As(err, &command) {
		return
	}

	o := OutcomeOf(err)
	if asJSON {
		unknown := errors.Is(err, skiff.ErrUnknownOutcome)
		_ = PrintJSON(w, jsonError{
			Error:          strings.Join(Messages(err), "; "),
			Kind:           o.Kind,
			Exit:           o.Code,
			UnknownOutcome: unknown,
			// An error that joins several attempts can match both. Then the outcome is unknown.
			NotApplied: errors.Is(err, skiff.ErrNotApplied) && !unknown,
			Token:      tokenOf(err),
		})
		return
	}

	detail := strings.Join(Messages(err), "\n")
	if summary := headline(err); summary != "" && summary != detail+"." {
		fmt.Fprintf(w, "skiff: %s\n", ForTerminal(w, summary))
		if IsTerminal(w) && summarySuffices(err) {
			return
		}
	}
	fmt.Fprintf(w, "skiff: %s\n", ForTerminal(w, detail))
}

// Messages returns the lines of an error, without the prefix "skiff:", and with flags in place of
// Go API names. It names the settings of exceeded size limits. If the cluster can still look up the
// unknown outcome of a write, it appends a line with the "skiff resolve" command.
func Messages(err error) []string {
	lines := errorLines(err)
	if names := exceededLimits(err); len(names) > 0 {
		lines[0] += "; on the nodes, raise " + strings.Join(names, " and ")
	}
	if token := tokenOf(err); token != "" && !errors.Is(err, skiff.ErrSessionExpired) &&
		!errors.Is(err, skiff.ErrNotEverywhere) {
		lines = append(lines, fmt.Sprintf("'skiff resolve %s' prints its result", token))
	}
	return lines
}

// errorLines is Messages without the advice that it adds.
func errorLines(err error) []string {
	lines := strings.Split(secure.Redact(err.Error()), "\n")
	for i, line := range lines {
		lines[i] = useFlagNames(strings.TrimPrefix(line, "skiff: "))
	}
	return lines
}

// exceededLimits returns the settings of the size limits that an ErrTooLarge names. useFlagNames
// omits them, because they are not flags of the failing command.
func exceededLimits(err error) (names []string) {
	if !errors.Is(err, skiff.ErrTooLarge) {
		return nil
	}
	for _, limit := range []struct{ option, setting string }{
		{problem.MaxKeySize, "--max-key-size (MaxKeySize in Go, SKIFF_MAX_KEY_SIZE in the drop-in)"},
		{problem.MaxValueSize, "--max-value-size (MaxValueSize in Go, SKIFF_MAX_VALUE_SIZE in the drop-in)"},
		{problem.MaxBatchSize, "--max-batch-size (MaxBatchSize in Go, SKIFF_MAX_BATCH_SIZE in the drop-in)"},
		{problem.MaxReadSet, "--max-read-set (MaxReadSet in Go, SKIFF_MAX_READ_SET in the drop-in)"},
	} {
		if problem.Has(err, limit.option) {
			names = append(names, limit.setting)
		}
	}
	return names
}

// tokenOf returns the first write token in the chain of err, or "". A write token identifies a
// write, so that "skiff resolve" can look up its outcome.
func tokenOf(err error) skiff.Token {
	var e *skiff.Error
	for errors.As(err, &e) {
		if e.Token != "" {
			return e.Token
		}
		err = e.Err
	}
	return ""
}

// ErrNoSuchPermission means that a "skiff access" command names a role or permission that does not
// exist.
var ErrNoSuchPermission = errors.New("not found")
