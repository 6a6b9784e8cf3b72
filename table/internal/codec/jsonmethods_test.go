package codec_test

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

type (
	Streamed  struct{ text string } // has both methods of encoding/json/v2
	Appended  struct{ text string } // has AppendText instead of MarshalText
	WriteOnly int
	ReadOnly  int
)

func (s Streamed) MarshalJSONTo(e *jsontext.Encoder) error { return json.MarshalEncode(e, s.text) }
func (WriteOnly) MarshalJSONTo(e *jsontext.Encoder) error  { return json.MarshalEncode(e, "one") }
func (a Appended) AppendText(b []byte) ([]byte, error)     { return append(b, a.text...), nil }

func (s *Streamed) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return json.UnmarshalDecode(d, &s.text)
}

func (*ReadOnly) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return json.UnmarshalDecode(d, new(string))
}

func (a *Appended) UnmarshalText(b []byte) error {
	a.text = string(b)
	return nil
}

func TestMethodsOfJSONv2(t *testing.T) {
	require.NoError(t, store(Streamed{"x"}).json)
	require.NoError(t, store(Appended{"x"}).json)
	wantRefused(t, "only MarshalJSONTo", store(struct{ N WriteOnly }{}).json, "value.N")
	wantRefused(t, "only UnmarshalJSONFrom", store(struct{ N ReadOnly }{}).json, "value.N")
	wantRefused(t, "promoted", store(struct {
		Streamed
		Name string
	}{Name: "Ada"}).json, "value.Name")
}
