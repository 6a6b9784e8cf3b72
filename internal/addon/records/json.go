package records

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/skiffdb/skiff"
)

// Encoder appends JSON. The zero value is ready to use.
type Encoder struct {
	// Spill is called with the buffer whenever the buffer has grown large, even in the middle of a
	// value. It returns the slice to continue appending to. This lets a caller stream large values
	// without holding their whole JSON in memory. If Spill is nil, the buffer keeps growing.
	Spill func(dst []byte) []byte

	ASCII bool // escape all other characters of keys and values, as in "Zo\u00eb"
}

// spill passes the buffer to Spill once it holds chunkSize bytes. It returns the slice to continue
// appending to.
func (e Encoder) spill(dst []byte) []byte {
	if e.Spill == nil || len(dst) < chunkSize {
		return dst
	}
	return e.Spill(dst)
}

// chunkSize is how many bytes of a large value are encoded at a time. It is a multiple of three, so
// that base64 chunks can be concatenated without padding.
const chunkSize = 48 << 10

// AppendJSON appends a record as [Encoder.AppendJSON] does.
func AppendJSON(dst []byte, r Record) []byte { return Encoder{}.AppendJSON(dst, r) }

// AppendField appends a field as [Encoder.AppendField] does.
func AppendField(dst []byte, name string, content []byte) []byte {
	return Encoder{}.AppendField(dst, name, content)
}

// AppendJSON appends the record as a JSON object. Keys and values that are not valid UTF-8 are
// encoded in base64, in fields with the suffix _b64.
func (e Encoder) AppendJSON(dst []byte, r Record) []byte {
	dst = e.AppendField(append(dst, '{'), "key", r.Key)
	if !r.KeyOnly {
		dst = e.AppendField(append(dst, ','), "value", r.Value)
	}
	if r.Versioned {
		dst = strconv.AppendUint(append(dst, `,"version":`...), r.Version, 10)
	}
	if !r.Written.IsZero() {
		dst = append(dst, `,"written":"`...)
		dst = r.Written.UTC().AppendFormat(dst, time.RFC3339)
		dst = append(dst, '"')
	}
	if r.Expiry != skiff.ExpiryNone {
		dst = strconv.AppendQuote(append(dst, `,"expires":`...), r.Expiry.String())
	}
	return append(dst, '}')
}

// AppendField appends the name and the value of a field. If content is not valid UTF-8, it is
// encoded in base64, and the name gets the suffix _b64.
func (e Encoder) AppendField(dst []byte, name string, content []byte) []byte {
	dst = append(append(dst, '"'), name...)

	// A large value is encoded in chunks, so that Spill can flush the buffer in between.
	appendChunk, chunkEnd := e.appendText, textChunkEnd
	if utf8.Valid(content) {
		dst = append(dst, `":"`...)
	} else {
		dst = append(dst, `_b64":"`...)
		appendChunk = base64.StdEncoding.AppendEncode
		chunkEnd = func([]byte) int { return chunkSize }
	}

	for len(content) > chunkSize {
		n := chunkEnd(content)
		dst = e.spill(appendChunk(dst, content[:n]))
		content = content[n:]
	}
	return append(appendChunk(dst, content), '"')
}

// appendText appends valid UTF-8 as the inside of a JSON string.
func (e Encoder) appendText(dst, content []byte) []byte {
	var text bytes.Buffer
	quoter := json.NewEncoder(&text)
	quoter.SetEscapeHTML(false)
	_ = quoter.Encode(string(content)) // a string and a buffer cannot fail

	// Drop the opening quote, and the closing quote and newline, that Encode has added.
	inside := text.Bytes()[1 : text.Len()-len("\"\n")]
	if e.ASCII {
		return appendASCII(dst, inside)
	}
	return AppendWithoutC1(dst, inside)
}

// AppendWithoutC1 appends JSON text, with \uXXXX escapes for the controls U+0080 to U+009F. JSON
// allows them raw, but a terminal executes them: U+009B starts an escape sequence.
func AppendWithoutC1(dst, text []byte) []byte {
	const lead, lastControl = 0xc2, 0x9f // UTF-8 has U+0080 to U+00BF as 0xc2 and their own number
	for {
		i := bytes.IndexByte(text, lead)
		if i < 0 || i+1 == len(text) {
			return append(dst, text...)
		}

		if c := text[i+1]; c <= lastControl {
			dst = fmt.Appendf(append(dst, text[:i]...), `\u%04x`, c)
		} else {
			dst = append(dst, text[:i+2]...)
		}
		text = text[i+2:]
	}
}

// appendASCII appends JSON text, with \uXXXX escapes for all characters outside ASCII.
func appendASCII(dst, text []byte) []byte {
	for _, r := range string(text) {
		if r < utf8.RuneSelf {
			dst = append(dst, byte(r))
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			dst = fmt.Appendf(dst, `\u%04x`, unit)
		}
	}
	return dst
}

// textChunkEnd returns the largest offset up to chunkSize at which content can be cut without
// splitting a UTF-8 character.
func textChunkEnd(content []byte) int {
	n := chunkSize
	for !utf8.RuneStart(content[n]) {
		n--
	}
	return n
}

// DecodeJSON is the inverse of [AppendJSON] for a key, a value and an expiry. It is strict, so
// that a malformed line does not become wrong data.
func DecodeJSON(line []byte) (Record, error) {
	fields, err := DecodeFields(line)
	if err != nil {
		return Record{}, err
	}
	expiry, err := fields.takeExpiry()
	if err != nil {
		return Record{}, err
	}

	r, err := fields.Record()
	r.Expiry = expiry
	return r, err
}

// Fields are the fields of a JSON object. The methods that extract a field check its type, and
// remove it.
type Fields map[string]json.RawMessage

// maxFields bounds the memory for one object. A valid one has only a few fields.
const maxFields = 1000

// DecodeFields decodes a JSON object.
func DecodeFields(line []byte) (Fields, error) {
	if !utf8.Valid(line) {
		return nil, errors.New("not valid UTF-8: use key_b64 and value_b64")
	}

	d := json.NewDecoder(bytes.NewReader(line))
	if start, err := d.Token(); err != nil || start != json.Delim('{') {
		return nil, errors.New("not a JSON object")
	}

	fields := Fields{}
	for d.More() {
		if len(fields) == maxFields {
			return nil, fmt.Errorf("the object has more than %d fields", maxFields)
		}
		if err := fields.decodeNext(d); err != nil {
			return nil, err
		}
	}

	if _, err := d.Token(); err != nil {
		return nil, fmt.Errorf("not a JSON object: %w", invalidJSON(err))
	}
	if len(bytes.TrimSpace(line[d.InputOffset():])) > 0 {
		return nil, errors.New("more follows the JSON object, which needs a line of its own")
	}
	return fields, nil
}

// decodeNext reads one field of an object from d, and adds it to f. A duplicate name is an error.
func (f Fields) decodeNext(d *json.Decoder) error {
	token, err := d.Token()
	if err != nil {
		return fmt.Errorf("not a JSON object: %w", invalidJSON(err))
	}
	name, isString := token.(string)
	if !isString {
		return errors.New("not a JSON object")
	}
	if _, twice := f[name]; twice {
		return fmt.Errorf("%.100q listed twice", name)
	}

	var raw json.RawMessage
	if err := d.Decode(&raw); err != nil {
		return fmt.Errorf("%.100q: %w", name, invalidJSON(err))
	}
	f[name] = raw
	return nil
}

// invalidJSON wraps an error of a decoder inside an object. For a truncated object, that can be
// io.EOF, which a caller could take for the end of its input.
func invalidJSON(err error) error {
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("not valid JSON: %w", err)
}

// Record returns the fields as a Record. Other fields are an error.
func (f Fields) Record() (Record, error) {
	key, err := f.Take("key")
	if err != nil {
		return Record{}, err
	}
	value, err := f.Value()
	if err != nil {
		return Record{}, err
	}
	return Record{Key: key, Value: value}, f.Empty()
}

// Value removes and returns the field "value". The field can be a string, or else an object, an
// array, a number or a boolean, as in the rows of package table. Such a value is returned as
// compact JSON, with its numbers and field order unchanged.
func (f Fields) Value() ([]byte, error) {
	raw, found := f["value"]
	_, hasBase64 := f["value_b64"]
	switch {
	case !found || raw[0] == '"':
		return f.Take("value")
	case hasBase64:
		return nil, errors.New(`both "value" and "value_b64"`)
	case raw[0] == 'n': // jq writes null for a missing field, so storing it would hide a mistake
		return nil, errors.New(`"value" is null: write "" for an empty value, or "null" for the JSON text`)
	}

	delete(f, "value")
	var compact bytes.Buffer
	err := json.Compact(&compact, raw)
	return compact.Bytes(), err
}

// Take removes and returns the string field name, or its base64 variant with the suffix _b64.
func (f Fields) Take(name string) ([]byte, error) {
	text, hasPlain, err := f.Text(name)
	if err != nil {
		return nil, err
	}
	encoded, hasBase64, err := f.Text(name + "_b64")
	switch {
	case err != nil:
		return nil, err
	case hasPlain && hasBase64:
		return nil, fmt.Errorf("both %q and %q", name, name+"_b64")
	case hasPlain:
		return []byte(text), nil
	case !hasBase64:
		return nil, fmt.Errorf("no %q", name)
	}

	content, err := base64.StdEncoding.Strict().DecodeString(encoded)
	if err != nil {
		return nil, fmt.Errorf("%q: %w", name+"_b64", err)
	}
	return content, nil
}

// Text removes and returns a string field, if there is one.
func (f Fields) Text(name string) (text string, found bool, err error) {
	raw, found := f[name]
	delete(f, name)
	switch {
	case !found:
		return "", false, nil
	case raw[0] != '"':
		return "", true, fmt.Errorf("%q is not a string", name)
	}

	// json.Unmarshal would replace an unpaired surrogate. DecodeFields has refused all other errors.
	unquoted, err := jsontext.AppendUnquote(nil, raw)
	if err != nil {
		return "", true, fmt.Errorf("%q has half a surrogate pair", name)
	}
	return string(unquoted), true, nil
}

// Number removes and returns a field that holds an unsigned integer.
func (f Fields) Number(name string) (uint64, error) {
	raw, found := f[name]
	delete(f, name)
	if !found {
		return 0, fmt.Errorf("no %q", name)
	}
	n, err := strconv.ParseUint(string(raw), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%q is not a whole number", name)
	}
	return n, nil
}

// Empty returns an error if a field remains. Call it after extracting all known fields.
func (f Fields) Empty() error {
	for name := range f {
		return fmt.Errorf("unknown field %.100q", name)
	}
	return nil
}
