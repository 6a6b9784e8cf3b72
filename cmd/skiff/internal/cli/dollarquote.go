package cli

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// dollarQuote opens a shell's quotes with backslash escapes, also called ANSI-C quoting. Bash
// writes them for all that its locale cannot print.
const dollarQuote = "$'"

// shellOnlyEscapes are the escapes of $'...' that a Go rune literal lacks.
var shellOnlyEscapes = map[string]byte{`\e`: 0x1b, `\E`: 0x1b, `\"`: '"', `\?`: '?'}

// cutDollarQuoted decodes the quoted text at the start of line, such as $'K\303\266ln\n'. rest follows
// the closing quote.
func cutDollarQuoted(line string) (text []byte, rest string, err error) {
	rest = line[len(dollarQuote):]
	for {
		end := strings.IndexAny(rest, `'\`)
		if end < 0 {
			return nil, "", unclosedQuoteError(dollarQuote)
		}

		text = append(text, rest[:end]...)
		if rest[end] == '\'' {
			return text, rest[end+1:], nil
		}

		if text, rest, err = appendEscape(text, rest[end:]); err != nil {
			return nil, "", err
		}
	}
}

// appendEscape appends the meaning of the escape at the start of escaped. rest follows the escape.
func appendEscape(text []byte, escaped string) (longer []byte, rest string, err error) {
	if b, found := shellOnlyEscapes[escaped[:min(2, len(escaped))]]; found {
		return append(text, b), escaped[2:], nil
	}

	r, multibyte, rest, err := strconv.UnquoteChar(escaped, '\'')
	switch {
	case err != nil:
		return nil, "", fmt.Errorf(`%.2s is not a supported escape in $'...', or is incomplete: write a backslash as \\, `+
			`and a byte with three octal digits or two hexadecimal ones, as in \033 or \x1b`, escaped)
	case multibyte:
		return utf8.AppendRune(text, r), rest, nil
	}
	return append(text, byte(r)), rest, nil
}
