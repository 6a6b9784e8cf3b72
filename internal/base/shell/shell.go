// Package shell quotes the arguments of commands that messages suggest.
package shell

import (
	"regexp"
	"strings"
)

// plainWord matches words in which no character is special to a shell.
var plainWord = regexp.MustCompile(`^[\pL\pN_./:@%+,-][\pL\pN_./:@%+,=-]*$`)

// Quote returns s as one word for a POSIX shell, with quotes only if it needs them. Do not put
// further quotes around the command: they would look like the end of these.
func Quote(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
