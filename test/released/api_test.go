package released

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"

	"github.com/skiffdb/skiff/internal/testing/require"
)

const module = "github.com/skiffdb/skiff"

// Programs written for a released version compile with the current version.
func TestAPI(t *testing.T) {
	var changes []string
	for _, c := range apidiff.ModuleChanges(publicPackages(t, Sources(t, Supported)), publicPackages(t, "../..")).Changes {
		name, _, _ := strings.Cut(c.Message, ":")
		if !c.Compatible && !slices.Contains(changed, name) {
			changes = append(changes, c.Message)
		}
	}
	if len(changes) > 0 {
		t.Errorf("programs for %s do not compile any more, or mean something else:\n\n%s\n\n"+
			"If users gain from that, add the name to changed, and the upgrade step to the changelog.",
			Supported.Name, strings.Join(changes, "\n"))
	}
}

// changed lists the names that this version has removed or changed on purpose. Empty it at a release.
var changed = []string{"Version", "./web.Serve"}

// All versions share the syntax of their dependencies.
var (
	files  = token.NewFileSet()
	parsed sync.Map // *ast.File by path
)

// parseDeclarations replaces each function's body by an endless loop. Checking the bodies would take
// half of the time.
func parseDeclarations(files *token.FileSet, path string, source []byte) (*ast.File, error) {
	if file, ok := parsed.Load(path); ok {
		return file.(*ast.File), nil
	}
	file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, declaration := range file.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok && f.Body != nil {
			f.Body.List = []ast.Stmt{&ast.ForStmt{For: f.Body.Lbrace, Body: &ast.BlockStmt{}}}
		}
	}
	parsed.Store(path, file)
	return file, nil
}

// publicPackages returns the packages of the module in dir that other modules can import.
func publicPackages(t *testing.T, dir string) *apidiff.Module {
	t.Helper()
	// Loading the syntax of all dependencies avoids compiling them, which would take longer.
	const mode = packages.NeedName | packages.NeedTypes | packages.NeedImports | packages.NeedDeps | packages.NeedSyntax
	all, err := packages.Load(&packages.Config{Mode: mode, Dir: dir, Fset: files, ParseFile: parseDeclarations}, module+"/...")
	require.NoError(t, err)
	m := &apidiff.Module{Path: module}
	for _, p := range all {
		// Without the bodies, some imports are unused. Those are soft errors.
		if len(p.Errors) > len(p.TypeErrors) || slices.ContainsFunc(p.TypeErrors, func(e types.Error) bool { return !e.Soft }) {
			t.Fatalf("%s in %s: %v", p.PkgPath, dir, p.Errors)
		}
		if p.Name != "main" && !strings.Contains(p.PkgPath+"/", "/internal/") {
			m.Packages = append(m.Packages, p.Types)
		}
	}
	return m
}
