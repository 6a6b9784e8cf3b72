package data

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

// plainText matches text that neither a shell nor cli.Messages changes. The latter replaces Go names
// even within single quotes, so quoting would not be safe.
var plainText = regexp.MustCompile(`^[a-z0-9_./:@+-]*$`)

// flags returns the flags for a scope, in a form that is safe to paste into a POSIX shell.
func (s undoScope) flags() string {
	flags := []string{fmt.Sprintf("--from %d --to %d --revive=%t", s.From, s.To, s.Revive)}
	if s.DeleteLinked {
		flags = append(flags, "--delete-linked")
	}

	prefixFormat := "--prefix=%s"
	if !plainText.MatchString(strings.Join(s.Prefixes, "")) {
		flags = append(flags, "--hex-keys")
		prefixFormat = "--prefix=%x"
	}
	for _, prefix := range s.Prefixes {
		flags = append(flags, fmt.Sprintf(prefixFormat, prefix))
	}
	return strings.Join(flags, " ")
}

// escapeControls keeps a terminal from interpreting text. It escapes all control characters except
// the newline, in a form that is also valid in a JSON string.
func escapeControls(text string) string {
	var escaped strings.Builder
	for _, r := range text {
		if unicode.IsControl(r) && r != '\n' {
			fmt.Fprintf(&escaped, `\u%04x`, r)
		} else {
			escaped.WriteRune(r)
		}
	}
	return escaped.String()
}

// printable escapes the message of an error, which may quote a backup or a plan.
func printable(err error) error {
	if err == nil {
		return nil
	}
	return &printableError{err}
}

type printableError struct{ err error }

func (e *printableError) Error() string { return escapeControls(e.err.Error()) }
func (e *printableError) Unwrap() error { return e.err }
