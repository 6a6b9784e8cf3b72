package codec_test

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const (
	invalidUTF8 = "caf\xe9"
	replacement = "\ufffd"
)

type (
	// boxed stores an unexported value through a nested call of encoding/json, and keeps its input.
	boxed[T any] struct {
		value T
		input string
		cache string
	}
	// lockedName has state that other goroutines may change under its lock.
	lockedName struct {
		Name    string
		mu      sync.Mutex
		visited map[string]bool
	}
	// upperBytes changes its text before it encodes it, and has no unmarshaler.
	upperBytes struct{ text []byte }
	// escaping writes an escape for an invalid byte, as some other JSON libraries do.
	escaping string
	// octet appends a byte that is in no string.
	octet uint16
	// maskedKey is written as its string in a map key, where encoding/json ignores its method.
	maskedKey string
	// dualKey is written as its text in a map key, and as a number elsewhere.
	dualKey struct{ Secret }
)

func (b boxed[T]) MarshalJSON() ([]byte, error) { return json.Marshal(b.value) }

func (b *boxed[T]) UnmarshalJSON(input []byte) error {
	b.input = string(input)
	return json.Unmarshal(input, &b.value)
}

func (l *lockedName) MarshalJSON() ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return json.Marshal(map[string]string{"Name": l.Name})
}

func (u upperBytes) MarshalJSON() ([]byte, error) {
	return json.Marshal(strings.ToUpper(string(u.text)))
}

func (e escaping) MarshalJSON() ([]byte, error) {
	return []byte(strconv.QuoteToASCII(string([]rune(e)))), nil
}

func (o octet) AppendText(b []byte) ([]byte, error) { return append(b, byte(o)), nil }
func (*octet) UnmarshalText([]byte) error           { return nil }
func (maskedKey) MarshalText() ([]byte, error)      { return []byte("***"), nil }
func (dualKey) MarshalJSON() ([]byte, error)        { return []byte("0"), nil }
func (k dualKey) MarshalText() ([]byte, error)      { return k.Secret.MarshalText() }

func TestInvalidUTF8IsRefusedInJSON(t *testing.T) {
	type promoted struct{ aliased }

	for _, test := range []struct {
		name string
		got  results
		path string
	}{
		{name: "string", got: store(invalidUTF8), path: "string"},
		{name: "field", got: store([]Job{{}, {Name: invalidUTF8}}), path: "value[1].Name"},
		{name: "key", got: store(map[string]int{invalidUTF8: 1}), path: "]"},
		{name: "in an interface", got: store(map[string]any{"a": []string{invalidUTF8}}), path: "value[a][0]"},

		{name: "MarshalText", got: store(struct{ Token Secret }{Secret{invalidUTF8}}), path: "value.Token"},
		{name: "AppendText", got: store([]*Appended{{invalidUTF8}}), path: "value[0]"},
		{name: "AppendText of a number", got: store([]octet{'a', 0xe9}), path: "value[1]"},
		{name: "MarshalJSONTo", got: store(map[string]Streamed{"a": {invalidUTF8}}), path: "value[a]"},
		{name: "raw", got: store([]json.RawMessage{[]byte(`"` + invalidUTF8 + `"`)}), path: "value[0]"},

		{name: "key with AppendText", got: store(map[Appended]int{{invalidUTF8}: 1}), path: "]"},
		{name: "key with an ignored MarshalText", got: store(map[maskedKey]int{invalidUTF8: 1}), path: "]"},
		{name: "key with an ignored MarshalJSON", got: store(map[dualKey]int{{Secret{invalidUTF8}}: 1}), path: "]"},

		{name: "MarshalJSON", got: store(aliased{Name: invalidUTF8}), path: "aliased"},
		{name: "promoted MarshalJSON", got: store(promoted{aliased{Name: invalidUTF8}}), path: "promoted"},
		{name: "MarshalJSON in an interface", got: store([]any{aliased{Name: invalidUTF8}}), path: "value[0]"},
		{name: "no unmarshaler", got: store([]any{upperBytes{[]byte(invalidUTF8)}}), path: "value[0]"},
		{name: "MarshalJSON that escapes", got: store(escaping(invalidUTF8)), path: "escaping"},
		{name: "MarshalJSON that locks", got: store(&lockedName{Name: invalidUTF8}), path: "lockedName"},
		{name: "unexported pointer", got: store([]boxed[*string]{{value: new(invalidUTF8)}}), path: "value[0]"},
		{name: "unexported key", got: store([]boxed[entries]{{value: entries{invalidUTF8: 1}}}), path: "value[0]"},
		{name: "beside U+FFFD", got: store([]boxed[any]{{value: []string{replacement, "\xff"}}}), path: "value[0]"},
		{name: "stale U+FFFD", got: store([]boxed[string]{{value: "\xff", cache: "a" + replacement}}), path: "value[0]"},
	} {
		wantRefused(t, test.name+", JSON", test.got.json, test.path)
		wantRefused(t, test.name+", StrictJSON", test.got.strict, test.path)
	}
}

func TestValidReplacementCharacterIsAccepted(t *testing.T) {
	type upload struct {
		Name string
		Data []byte
	}
	type omitted struct {
		Name  string
		Other struct{ *aliased } `json:",omitzero"` // its promoted method panics
	}
	cyclic := &struct{ next any }{}
	cyclic.next = []any{cyclic, cyclic}

	for name, got := range map[string]results{
		"string":                    store(replacement),
		"text of the escape":        store(`\ufffd`),
		"key":                       store(map[Appended]int{{replacement}: 1}),
		"AppendText":                store(Appended{replacement}),
		"MarshalJSONTo":             store(Streamed{replacement}),
		"MarshalJSON":               store(aliased{Name: replacement}),
		"MarshalJSON that escapes":  store(escaping(replacement)),
		"without an unmarshaler":    store([]any{upperBytes{[]byte(replacement)}}),
		"raw":                       store(json.RawMessage(`"` + replacement + `\ufffd\ud800"`)),
		"beside an omitted field":   store(omitted{Name: replacement}),
		"beside bytes":              store(upload{replacement, []byte{0xff}}),
		"beside bytes, in a method": store(boxed[upload]{value: upload{replacement, []byte{0xff}}}),
		"beside an unstored string": store(boxed[string]{value: replacement, cache: "\xff"}),
		"beside an unstored cycle":  store(boxed[any]{value: []any{replacement, Job{}, cyclicState{1, cyclic}}}),
	} {
		if err := errors.Join(got.json, got.strict); err != nil {
			t.Errorf("%s: got %v, want no error", name, err)
		}
	}
}

type cyclicState struct {
	N     int
	state any
}

// The race detector, or the runtime's check of maps, fails this test if Encode reads visited.
func TestUTF8CheckSkipsStateBehindALock(t *testing.T) {
	v := &lockedName{Name: replacement, visited: map[string]bool{}}

	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		for i := range 10_000 {
			v.mu.Lock()
			v.visited[strconv.Itoa(i)] = true
			v.mu.Unlock()
		}
	})

	for range 100 {
		equal(t, "encoding", encodeJSON(t, v), `{"Name":"`+replacement+`"}`)
	}
}

func TestMsgpackStoresInvalidUTF8(t *testing.T) {
	type value struct {
		Names map[string]string
		Token Secret
	}
	want := value{Names: map[string]string{invalidUTF8: invalidUTF8}, Token: Secret{invalidUTF8}}
	equal(t, "value", throughMsgpack(t, want), want)
}
