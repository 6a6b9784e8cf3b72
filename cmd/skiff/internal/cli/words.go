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

// shellSpecial are the characters that need quotes or a backslash in a shell.
const shellSpecial = " \t\n'\"\\`$&;|<>()[]{}*?!#~"

// SplitWords divides a line into words by the rules of POSIX for quotes and backslashes. # begins a comment.
// Nothing is expanded. JSON objects and arrays can be written without quotes, as in put k {"a": 1}: a word
// that begins with { or [ and is valid JSON is taken as it stands, with its spaces.
func SplitWords(line string) ([]string, error) {
	return new(splitter).split(line)
}

// LineWarning returns a warning if SplitWords probably misreads a line: it takes invalid JSON for
// quoted words, or drops a backslash that escapes nothing, as in a Windows path. Otherwise it
// returns "".
func LineWarning(line string) string {
	if !strings.ContainsAny(line, `\{[`) {
		return ""
	}
	var s splitter
	switch _, err := s.split(line); {
	case err != nil:
		return ""
	case s.badJSON != nil:
		return s.badJSON.Error() + "; it is read as in a shell, which drops quotes and splits at spaces; correct it, or put it into single quotes"
	case s.needless != "":
		return "the backslash in " + s.needless + " is dropped, as in a shell; to keep it, put the word into single quotes"
	}
	return ""
}

// ExplainJSON adds the likely cause to the error of a line that has invalid JSON as a word.
func ExplainJSON(line string, err error) error {
	var s splitter
	if _, failed := s.split(line); failed != nil || s.badJSON == nil { // SplitWords explains its own errors
		return err
	}
	return fmt.Errorf("%w; %w", s.badJSON, err)
}

// splitter divides one line into words.
type splitter struct {
	needless string // the first escape sequence whose character needs no backslash
	badJSON  error  // about the first word that begins like JSON, is none, and is not taken as typed
}

func (s *splitter) split(line string) ([]string, error) {
	var words []string
	for {
		rest := strings.TrimLeft(line, blanks)
		skipped := line[:len(line)-len(rest)]
		switch line = rest; {
		case line == "":
			return words, nil
		case len(words) > 0 && strings.Contains(skipped, "\r"), line[0] == '#' && textfile.HasBareCR([]byte(line)):
			return nil, textfile.ErrBareCR // the next lines would become arguments, or part of the comment
		case line[0] == '#':
			return words, nil
		}
		word, size, err := s.firstWord(line)
		if err != nil && s.badJSON != nil {
			err = fmt.Errorf("%w; %w", s.badJSON, err)
		}
		if err != nil {
			return nil, err
		}
		words, line = append(words, word), line[size:]
	}
}

// firstWord returns the first word of a line, and how many bytes of the line it takes.
func (s *splitter) firstWord(line string) (word string, size int, err error) {
	size, invalid := jsonSize(line)
	if size > 0 {
		return line[:size], size, nil
	}
	word, size, err = s.unquote(line)
	// Words such as {user}:1 and [info] are complete, and lose nothing.
	asTyped := err == nil && word == line[:size] && strings.ContainsAny(word, "}]")
	if invalid != nil && !asTyped && s.badJSON == nil {
		s.badJSON = fmt.Errorf("the text that begins with %c is not valid JSON: %w", line[0], invalid)
	}
	return word, size, err
}

// noteEscape takes the text after a backslash.
func (s *splitter) noteEscape(rest string) {
	if c, _ := utf8.DecodeRuneInString(rest); s.needless == "" && !strings.ContainsRune(shellSpecial, c) {
		s.needless = `\` + string(c)
	}
}

// jsonSize returns the size of the JSON object or array that is the first word of a line, or 0 if
// there is none. The error says why, if the line begins like one.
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

// unquote returns the first word of a line without its quotes, and its size with them.
func (s *splitter) unquote(line string) (word string, size int, err error) {
	var b bytes.Buffer
	quote := byte(0) // the open one
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case quote == 0 && strings.IndexByte(blanks, c) >= 0:
			return b.String(), i, nil
		case quote == 0 && (c == '\'' || c == '"'):
			quote = c
		case quote != 0 && c == quote:
			quote = 0
		case c != '\\' || quote == '\'':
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

// ShellWord quotes a word for a shell if it needs that.
func ShellWord(s string) string {
	if s != "" && !strings.ContainsAny(s, shellSpecial) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
