package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/skiffdb/skiff/internal/base/textfile"
)

// blanks separate words.
const blanks = " \t\r\n"

// maxWords bounds the memory for one line, in which a word of one letter takes 16 bytes. No valid
// line has that many.
const maxWords = 1 << 20

// shellSpecial are the characters that need quotes or a backslash in a shell.
const shellSpecial = " \t\n'\"\\`$&;|<>()[]{}*?!#~"

// SplitWords splits a line into words by the POSIX rules for quotes and backslashes. # starts a
// comment. Nothing is expanded. JSON objects and arrays need no quotes, as in put k {"a": 1}: a
// word that starts with { or [ and is valid JSON is taken verbatim, including its spaces.
func SplitWords(line string) ([]string, error) {
	return new(splitter).split(line)
}

// LineWarning returns a warning if SplitWords probably misreads a line, and "" otherwise. There are
// two cases: invalid JSON is parsed as quoted words, or a backslash that escapes nothing is
// dropped, as in a Windows path.
func LineWarning(line string) string {
	if !strings.ContainsAny(line, `\{[`) {
		return ""
	}
	var s splitter
	switch _, err := s.split(line); {
	case err != nil:
		return ""
	case s.badJSON != nil:
		return s.badJSON.Error() + "; it is read as in a shell, which drops quotes and splits at spaces; " +
			"correct it, or put it into single quotes"
	case s.needlessEscape != "":
		return "the backslash in " + s.needlessEscape + " is dropped, as in a shell; to keep it, put the word into single quotes"
	}
	return ""
}

// ExplainJSON adds the JSON syntax error to err if line contains a word that is invalid JSON.
func ExplainJSON(line string, err error) error {
	var s splitter
	if _, splitErr := s.split(line); splitErr != nil || s.badJSON == nil { // SplitWords explains its own errors
		return err
	}
	return fmt.Errorf("%w; %w", s.badJSON, err)
}

// splitter divides one line into words.
type splitter struct {
	needlessEscape string // the first escape sequence whose character needs no backslash
	badJSON        error  // why the first malformed JSON word is invalid; see firstWord
}

// split returns the words of line, up to a # comment. It notes probable quoting mistakes in
// s.badJSON and s.needlessEscape.
func (s *splitter) split(line string) ([]string, error) {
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
		word, size, err := s.firstWord(line)
		if err != nil && s.badJSON != nil {
			err = fmt.Errorf("%w; %w", s.badJSON, err)
		}
		if err != nil {
			return nil, err
		}
		words = append(words, word)
		line = line[size:]
	}
}

// firstWord returns the first word of line, and the number of bytes consumed. A JSON object or
// array is one word, taken verbatim. Any other word is unquoted as in a shell. If it looks like
// malformed JSON, s.badJSON records the reason for a warning.
func (s *splitter) firstWord(line string) (word string, size int, err error) {
	size, jsonErr := jsonSize(line)
	if size > 0 {
		return line[:size], size, nil
	}
	word, size, err = s.unquote(line)
	// Words such as {user}:1 and [info] are not JSON, but are kept verbatim and need no warning.
	asTyped := err == nil && word == line[:size] && strings.ContainsAny(word, "}]")
	if jsonErr != nil && !asTyped && s.badJSON == nil {
		s.badJSON = fmt.Errorf("the text that begins with %c is not valid JSON: %w", line[0], jsonErr)
	}
	return word, size, err
}

// noteEscape records the first unnecessary escape. rest is the text after the backslash.
func (s *splitter) noteEscape(rest string) {
	if c, _ := utf8.DecodeRuneInString(rest); s.needlessEscape == "" && !strings.ContainsRune(shellSpecial, c) {
		s.needlessEscape = `\` + string(c)
	}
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
func (s *splitter) unquote(line string) (word string, size int, err error) {
	var b bytes.Buffer
	quote := byte(0) // the open quote character, or 0
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case quote == 0 && strings.IndexByte(blanks, c) >= 0:
			return b.String(), i, nil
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
		default:
			i++
			s.noteEscape(line[i:])
			b.WriteByte(line[i])
		}
	}
	if quote != 0 {
		return "", 0, errors.New("a quote is not closed: " + string(quote))
	}
	return b.String(), len(line), nil
}
