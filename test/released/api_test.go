package released

import (
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"

	"github.com/skiffdb/skiff/internal/testing/require"
)

const module = "github.com/skiffdb/skiff"

// Programs written for a released version compile with the current version.
func TestAPI(t *testing.T) {
	today := publicPackages(t, "../..")
	for _, s := range States {
		var changes []string
		for _, c := range apidiff.ModuleChanges(publicPackages(t, Sources(t, s)), today).Changes {
			if !c.Compatible && !strings.HasPrefix(c.Message, "Version: value changed") {
				changes = append(changes, c.Message)
			}
		}
		if len(changes) > 0 {
			t.Errorf("programs for %s do not compile any more, or mean something else:\n\n%s\n\n"+
				"Keep each name as it was, with a comment \"Deprecated: use ...\", and add what is new beside it.", s.Name, strings.Join(changes, "\n"))
		}
	}
}

// publicPackages returns the packages of the module in dir that other modules can import.
func publicPackages(t *testing.T, dir string) *apidiff.Module {
	t.Helper()
	// Loading the syntax of all dependencies avoids compiling them, which would take longer.
	const mode = packages.NeedName | packages.NeedTypes | packages.NeedImports | packages.NeedDeps | packages.NeedSyntax
	all, err := packages.Load(&packages.Config{Mode: mode, Dir: dir}, module+"/...")
	require.NoError(t, err)
	m := &apidiff.Module{Path: module}
	for _, p := range all {
		if len(p.Errors) > 0 {
			t.Fatalf("%s in %s: %v", p.PkgPath, dir, p.Errors)
		}
		if p.Name != "main" && !strings.Contains(p.PkgPath+"/", "/internal/") {
			m.Packages = append(m.Packages, p.Types)
		}
	}
	return m
}
