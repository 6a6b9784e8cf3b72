package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/base/textfile"
)

// blanks separate words.
const blanks = " \t\r\n"

// maxWords bounds the memory for one line, in which a word of one letter takes 16 bytes. No valid
// line has that many.
const maxWords = 1 << 20

// shellSpecial are the characters that need quotes or a backslash in a shell. They include all that
// printf %q escapes in bash 5.2, which also does so for the comma and the caret.
const shellSpecial = " \t\n'\"\\`$&;|<>()[]{}*?!#~,^"

// SplitWords splits a line into words by the POSIX rules for quotes and backslashes, including
// $'...'. # starts a comment. Nothing is expanded. JSON objects and arrays need no quotes, as in
// put k {"a": 1}: a word that starts with { or [ and is valid JSON is taken verbatim, including its
// spaces.
//
// It refuses what its author probably meant otherwise: a shell's operators, invalid JSON, and a
// backslash that escapes nothing.
func SplitWords(line string) ([]string, error) {
	var words []string
	for {
		rest := strings.TrimLeft(line, blanks)
		skipped := line[:len(line)-len(rest)]
		line = rest
		switch {
		case line == "":
			return words, nil
		case len(words) > 0 && strings.Contains(skipped, "\r"), line[0] == '#' && textfile.HasBareCR([]byte(line)):
			return nil, textfile.ErrBareCR // lines that end in a bare CR would be read as one line
		case line[0] == '#':
			return words, nil
		case len(words) == maxWords:
			return nil, fmt.Errorf("the line has more than %d words", maxWords)
		}

		word, size, err := firstWord(line)
		if err != nil {
			return nil, err
		}
		words = append(words, word)
		line = line[size:]
	}
}

// firstWord returns the first word of line, and the number of bytes consumed. A JSON object or
// array is one word, taken verbatim. Any other word is unquoted as in a shell.
func firstWord(line string) (word string, size int, err error) {
	size, jsonErr := jsonSize(line)
	if size > 0 {
		return line[:size], size, nil
	}

	word, size, err = unquote(line)
	typed, rest := line[:size], line[size:]
	isPlain := err == nil && word == typed && strings.ContainsAny(word, "}]") // as {user}:1 and [info]
	switch {
	case jsonErr != nil && !isPlain:
		meant := line[:wordEnd(line, max(0, strings.LastIndexAny(line, "}]")))]
		return "", 0, fmt.Errorf("the text that begins with %c is not valid JSON: %w; correct it, or write %s",
			line[0], jsonErr, quotedForm(meant))
	case err != nil:
		return "", 0, err
	case hasOperator(typed, rest):
		return "", 0, fmt.Errorf("%.100q has a shell's operator, but a line is one command, without pipes or "+
			"redirections; if it is text, write %s", typed, quotedForm(word))
	}
	return word, size, nil
}

// wordEnd returns the offset of the first blank in line at or after from, or the line's length.
func wordEnd(line string, from int) int {
	if i := strings.IndexAny(line[from:], blanks); i >= 0 {
		return from + i
	}
	return len(line)
}

// quotedForm shows how to write text as one word.
func quotedForm(text string) string {
	const maxShown = 100
	if len(text) > maxShown {
		return "it in single quotes"
	}
	return shell.Quote(text)
}

// redirection matches the start of >out, <in and 2>&1.
var redirection = regexp.MustCompile(`^[12]?[<>]`)

// hasOperator reports whether a word, as it was typed, begins or ends with an unquoted operator.
// Inside a word these characters are common, as in a URL. They count only where a command seems to
// follow, as in "del old;get config". rest is the text after the word.
func hasOperator(typed, rest string) bool {
	const separators = ";|&"
	if strings.IndexByte(separators, typed[0]) >= 0 || redirection.MatchString(typed) {
		return true
	}

	next := strings.TrimLeft(rest, blanks)
	hasArguments := next != "" && next[0] != '#'
	beforeCommand := strings.TrimRightFunc(typed, unicode.IsLower)
	joinsCommands := endsUnescaped(beforeCommand, ";") ||
		strings.HasSuffix(beforeCommand, "&&") || strings.HasSuffix(beforeCommand, "||")
	return endsUnescaped(typed, separators) || hasArguments && joinsCommands
}

// endsUnescaped reports whether typed ends with one of chars, and no backslash escapes that.
func endsUnescaped(typed, chars string) bool {
	if typed == "" || strings.IndexByte(chars, typed[len(typed)-1]) < 0 {
		return false
	}

	before := typed[:len(typed)-1]
	backslashes := len(before) - len(strings.TrimRight(before, `\`))
	return backslashes%2 == 0
}

// jsonSize returns the length of the first word of line if that word is a JSON object or array, and
// 0 otherwise. It returns an error if the word starts with { or [ but is not valid JSON.
func jsonSize(line string) (int, error) {
	if line[0] != '{' && line[0] != '[' {
		return 0, nil
	}
	d := json.NewDecoder(strings.NewReader(line))
	var value json.RawMessage
	if err := d.Decode(&value); err != nil {
		return 0, err
	}
	size := int(d.InputOffset())
	if size < len(line) && !strings.ContainsRune(blanks, rune(line[size])) {
		return 0, fmt.Errorf("%.10q follows its end", line[size:])
	}
	return size, nil
}

// unquote returns the first word of line with its quotes removed, and the number of bytes consumed.
func unquote(line string) (word string, size int, err error) {
	var b bytes.Buffer
	quote := byte(0) // the open quote character, or 0
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case quote == 0 && strings.IndexByte(blanks, c) >= 0:
			return b.String(), i, nil
		case quote == 0 && strings.HasPrefix(line[i:], dollarQuote):
			text, rest, err := cutDollarQuoted(line[i:])
			if err != nil {
				return "", 0, err
			}
			b.Write(text)
			i = len(line) - len(rest) - 1
		case quote == 0 && (c == '\'' || c == '"'):
			quote = c
		case quote != 0 && c == quote:
			quote = 0
		case c != '\\' || quote == '\'': // a literal; in the cases below, c is a backslash
			b.WriteByte(c)
		case i+1 == len(line):
			return "", 0, errors.New("a backslash at the end of the line: put it into single quotes")
		case quote == '"' && strings.IndexByte("$`\"\\", line[i+1]) < 0:
			b.WriteByte(c) // POSIX: in double quotes, a backslash escapes only these
		case strings.IndexByte(shellSpecial, line[i+1]) < 0:
			return "", 0, fmt.Errorf(`the backslash in \%.1s escapes nothing, and a shell would drop it; to keep it, write %s`,
				line[i+1:], quotedForm(line[:wordEnd(line, i)]))
		default:
			i++
			b.WriteByte(line[i])
		}
	}
	if quote != 0 {
		return "", 0, unclosedQuoteError(string(quote))
	}
	return b.String(), len(line), nil
}

func unclosedQuoteError(quote string) error {
	return fmt.Errorf(`a quote is not closed: %s; close it on the same line, and write a line break as $'\n'`, quote)
}
