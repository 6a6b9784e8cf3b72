package session

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// If a text parses as a token, it is exactly the token of its content.
func FuzzToken(f *testing.F) {
	f.Add(string(writeID{wire.ClusterID{1, 2}, 7, 300, command.Proof{3, 4}}.token()))
	f.Add(string(writeID{}.token()))
	f.Add(strings.Repeat("ab", 17) + "-1-2-" + strings.Repeat("ab", 16))
	f.Add(strings.Repeat("ab", 16) + "-1-2-" + strings.Repeat("ab", 17))
	f.Add("-1-2")
	f.Fuzz(func(t *testing.T, text string) {
		id, err := Token(text).parse()
		if err == nil && id.token() != Token(text) {
			t.Errorf("%q: got %s, want an error or the same token", text, id.token())
		}
		if id, err := wire.ParseClusterID(text); err == nil && !strings.EqualFold(id.String(), text) {
			t.Errorf("%q: got cluster %s, want an error or the same ID", text, id)
		}
	})
}
