package repo_test

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// NOTICE lists each module that the library, the skiff command and skiffprom link.
func TestNoticeNamesEachModule(t *testing.T) {
	enterRepository(t)
	notice, err := os.ReadFile("NOTICE")
	require.NoError(t, err)
	words := strings.Fields(string(notice))
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}",
		".", "./cmd/skiff", "./skiffprom")
	list.Stderr = os.Stderr
	modules, err := list.Output()
	require.NoError(t, err)
	for _, module := range slices.Compact(slices.Sorted(strings.FieldsSeq(string(modules)))) {
		if !slices.Contains(words, module) {
			t.Errorf("NOTICE does not name %s, which is linked", module)
		}
	}
}
