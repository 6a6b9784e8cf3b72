package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// wantObject is the advice for a config file that is not a JSON object.
const wantObject = `the settings have to be a JSON object, as in {"timeout": "5s"}`

// explainConfig returns the line and the cause of an error from decoding a config file.
func explainConfig(content string, err error) string {
	var syntax *json.SyntaxError
	var mismatch *json.UnmarshalTypeError
	offset, cause := 0, ""
	switch name, unknown := strings.CutPrefix(err.Error(), "json: unknown field "); {
	case errors.Is(err, io.EOF):
		return "the file is empty: " + wantObject
	case errors.Is(err, io.ErrUnexpectedEOF):
		offset = len(strings.TrimRight(content, blanks))
		cause = `the file ends too early: a closing ", ] or } is missing`
	case errors.As(err, &mismatch):
		offset = int(mismatch.Offset) - 1
		cause = explainType(mismatch.Field)
	case errors.As(err, &syntax):
		offset, cause = explainSyntax(content, syntax)
	case unknown: // encoding/json has neither a type nor an offset for this error
		offset = strings.Index(content, name)
		cause = "unknown field " + name + ": 'skiff help settings' lists the names"
	default:
		return err.Error()
	}
	if offset < 0 {
		return cause
	}
	// Count the line endings before offset: CRLF, LF or a bare CR.
	before := strings.ReplaceAll(content[:offset], "\r\n", "\n")
	return fmt.Sprintf("line %d: %s", 1+strings.Count(before, "\n")+strings.Count(before, "\r"), cause)
}

// explainSyntax returns the offset of a JSON syntax error, and its likely cause. It guesses the
// cause from the message of encoding/json, and from the text before and after the error.
func explainSyntax(content string, err *json.SyntaxError) (offset int, cause string) {
	offset = max(min(int(err.Offset), len(content))-1, 0)
	for offset > 0 && !utf8.RuneStart(content[offset]) { // Go 1.27 points at a character's last byte
		offset--
	}
	before := strings.TrimRight(content[:offset], blanks)
	rest := content[offset:]
	switch {
	case strings.Contains(err.Error(), "escape"):
		return offset, `a backslash in a JSON string has to be doubled, as in "C:\\certs\\ca.pem"`
	case strings.Contains(err.Error(), " in string"):
		return offset, "a string is not closed, or has a tab or another control character"
	case hasAnyPrefix(rest, "#", "//", "/*"):
		return offset, "JSON has no comments: remove this one"
	case !strings.HasPrefix(strings.TrimLeft(content, blanks), "{"):
		return offset, "this is not JSON, and YAML, TOML and NAME=VALUE are not supported: " + wantObject
	case strings.HasSuffix(before, ",") && hasAnyPrefix(rest, "}", "]"):
		return len(before), "JSON allows no trailing comma: remove the one before " + rest[:1]
	case strings.Contains(err.Error(), " after ") && strings.HasPrefix(rest, `"`):
		return len(before), "a comma or colon is missing"
	case strings.Contains(err.Error(), "looking for beginning"):
		return offset, fmt.Sprintf(`unexpected %.1q: names and strings need straight double quotes, as in {"timeout": "5s"}`, rest)
	}
	return offset, err.Error()
}

func hasAnyPrefix(s string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(s, p) })
}

// explainType returns a message that states the required type of the named setting.
func explainType(name string) string {
	name, _, _ = strings.Cut(name, ".") // strip the index of a list element
	switch name {
	case "":
		return wantObject
	case "nodes":
		return `"nodes" has to be a list, as in ["127.0.0.1:9490"]`
	case "timeout":
		return `"timeout" needs a unit, as in "5s"`
	case "tls_allow_plain":
		return `"tls_allow_plain" has to be true or false`
	}
	return fmt.Sprintf("%q has to be a string", name)
}
