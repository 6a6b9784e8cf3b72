package cli

import (
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ForTerminal escapes control characters and invalid UTF-8 if w is a terminal, which would execute
// the escape sequences that another client has stored. It keeps tabs and line ends.
func ForTerminal(w io.Writer, text string) string {
	if !IsTerminal(w) {
		return text
	}
	var out []byte
	for text != "" {
		c, size := utf8.DecodeRuneInString(text)
		isLayout := c == '\t' || c == '\n' || strings.HasPrefix(text, "\r\n")
		if !isLayout && (unicode.IsControl(c) || c == utf8.RuneError) {
			out = appendEscaped(out, []byte(text[:size]))
		} else {
			out = append(out, text[:size]...)
		}
		text = text[size:]
	}
	return string(out)
}
