package cli

import (
	"bytes"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/cmd/skiff/internal/generate"
	"github.com/skiffdb/skiff/internal/addon/records"
)

// codec is a line format.
type codec struct {
	encode func([]byte, records.Record) []byte
	decode func([]byte) (records.Record, error)
}

func codecs() map[string]codec {
	return map[string]codec{"jsonl": {records.AppendJSON, records.DecodeJSON}, "tsv": {AppendTSV, DecodeTSV}}
}

func TestCodecsRoundTrip(t *testing.T) {
	for name, c := range codecs() {
		t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
			want := records.Record{Key: generate.Bytes().Draw(t, "key"), Value: generate.Bytes().Draw(t, "value")}
			line := c.encode(nil, want)
			if bytes.ContainsAny(line, "\r\n") {
				t.Fatalf("%q is no line", line)
			}
			got, err := c.decode(line)
			if err != nil || !bytes.Equal(got.Key, want.Key) || !bytes.Equal(got.Value, want.Value) {
				t.Fatalf("%q became %+v, %v; want %+v", line, got, err, want)
			}
		}))
	}
}

func TestInvalidLines(t *testing.T) {
	for _, test := range []struct{ format, line, want string }{
		{"jsonl", ``, "not a JSON object"},
		{"jsonl", `null`, "not a JSON object"},
		{"jsonl", `["key"]`, "not a JSON object"},
		{"jsonl", `{"key":"k","value":"v"`, "not a JSON object"},
		{"jsonl", `{"key":"k","value":"v"}}`, "more follows"},
		{"jsonl", `{"key":"k","value":"v"} {}`, "more follows"},
		{"jsonl", `{"key":"k"}`, `no "value"`},
		{"jsonl", `{"value":"v"}`, `no "key"`},
		{"jsonl", `{"Key":"k","value":"v"}`, `no "key"`},
		{"jsonl", `{"key":1,"value":"v"}`, `"key" is not a string`},
		{"jsonl", `{"key":null,"value":"v"}`, `"key" is not a string`},
		{"jsonl", `{"key":{"key":"k"},"value":"v"}`, `"key" is not a string`},
		{"jsonl", `{"key":"k","key":"l","value":"v"}`, `"key" listed twice`},
		{"jsonl", `{"key":"k","key_b64":"","value":"v"}`, `both "key" and "key_b64"`},
		{"jsonl", `{"key":"k","value":"v","ttl":"1"}`, `unknown field "ttl"`},
		{"jsonl", `{"key":"k","value":"\ud800"}`, "surrogate"},
		{"jsonl", `{"key":"k","value":"\udc00\ud800"}`, "surrogate"},
		{"jsonl", `{"key":"k","value":"\ud800\\udc00"}`, "surrogate"},
		{"jsonl", "{\"key\":\"\xff\",\"value\":\"\"}", "not valid UTF-8"},
		{"jsonl", `{"key":"k","value_b64":"/x=="}`, "illegal base64"},
		{"jsonl", strings.Repeat("[", 1<<16), "not a JSON object"},
		{"jsonl", `{"key":` + strings.Repeat("[", 1<<16), "exceeded max depth"},
		{"tsv", "", "no tab"},
		{"tsv", "k", "no tab"},
		{"tsv", "k\tv\tw", "more than one tab"},
		{"tsv", `k` + "\t" + `\`, "backslash at the end"},
		{"tsv", `k\a` + "\t", `key: unknown escape \a`},
		{"tsv", `k` + "\t" + `\x4`, "two hexadecimal digits"},
		{"tsv", `k` + "\t" + `\xzz`, "two hexadecimal digits"},
	} {
		if got, err := codecs()[test.format].decode([]byte(test.line)); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s %.60q: %+v, %v; want an error with %q", test.format, test.line, got, err, test.want)
		}
	}
}

func TestLooseLines(t *testing.T) {
	for _, test := range []struct{ format, line string }{
		{"jsonl", ` { "value" : "v\ud834\udd1e\\ud800" , "key_b64" : "aw==" } `},
		{"tsv", "k\tv𝄞\\\\ud800"},
		{"tsv", "\\x6b\tv\\xf0\\x9d\\x84\\x9e\\\\ud800"},
	} {
		got, err := codecs()[test.format].decode([]byte(test.line))
		if err != nil || string(got.Key) != "k" || string(got.Value) != `v𝄞\ud800` {
			t.Errorf("%q: got %q, %q, %v; want %q, %q", test.line, got.Key, got.Value, err, "k", `v𝄞\ud800`)
		}
	}
}

func FuzzDecodeLine(f *testing.F) {
	f.Add([]byte(`{"key":"k","value_b64":"/w=="}`))
	f.Add([]byte(`{"key":"\ud834\udd1e","value":"\\\u0000"}`))
	f.Add([]byte("k\\t\tv\\xff\\\\"))
	f.Add([]byte("{\t\xff"))
	f.Fuzz(func(t *testing.T, line []byte) {
		for name, c := range codecs() {
			r, err := c.decode(line)
			if err != nil {
				continue
			}
			again, err := c.decode(c.encode(nil, r))
			if err != nil || !bytes.Equal(r.Key, again.Key) || !bytes.Equal(r.Value, again.Value) {
				t.Errorf("%s: %q gave %+v, then %+v, %v; want the same record", name, line, r, again, err)
			}
		}
	})
}
