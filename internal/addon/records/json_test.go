package records

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Large values are encoded in parts, which give the same text.
func TestLargeFields(t *testing.T) {
	for name, unit := range map[string]string{"text": "aé€𝄞\n\"\u2028<", "bytes": "\xff\x00a"} {
		for _, size := range []int{0, 20, chunkSize - 1, chunkSize, chunkSize + 20, 3*chunkSize + 20} {
			content := []byte(strings.Repeat(unit, size/len(unit)))
			var sent []byte
			largest := 0
			e := Encoder{Spill: func(dst []byte) []byte {
				sent, largest = append(sent, dst...), max(largest, len(dst))
				return dst[:0]
			}}
			sent = append(sent, e.AppendField(nil, "value", content)...)
			if !bytes.Equal(sent, AppendField(nil, "value", content)) {
				t.Errorf("%s of %d bytes differs if it is sent in parts", name, len(content))
			}

			fields, err := DecodeFields([]byte("{" + string(sent) + "}"))
			require.NoError(t, err)
			if got, err := fields.Take("value"); err != nil || !bytes.Equal(got, content) {
				t.Errorf("%s of %d bytes: got %d bytes, %v; want the same content", name, len(content), len(got), err)
			}
			if largest > 2*chunkSize+100 {
				t.Errorf("%s has a part of %d bytes, want at most %d", name, largest, 2*chunkSize+100)
			}
			if whole, _ := json.Marshal(string(content)); name == "text" &&
				!bytes.Contains(sent, bytes.ReplaceAll(whole, []byte(`\u003c`), []byte("<"))) {
				t.Errorf("text of %d bytes is encoded differently than by encoding/json", len(content))
			}
		}
	}
}
