package repo_test

import (
	"cmp"
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// docs/internals/architecture.md lists each source file of the root package and each package of the
// command. Each path that it names exists.
func TestArchitectureIsComplete(t *testing.T) {
	enterRepository(t)
	page, err := os.ReadFile("docs/internals/architecture.md")
	require.NoError(t, err)

	named := map[string]bool{}
	for _, m := range regexp.MustCompile("`([a-z0-9_]+\\.go|(?:cmd/skiff/)?internal/[a-z0-9_/.]+)`").FindAllSubmatch(page, -1) {
		named[string(m[1])] = true
	}

	exist := map[string]bool{}
	for _, pattern := range []string{"*.go", "cmd/skiff/internal/*"} {
		paths, err := filepath.Glob(pattern)
		require.NoError(t, err)
		for _, path := range paths {
			if path != "doc.go" && !strings.HasSuffix(path, "_test.go") {
				exist[filepath.ToSlash(path)] = true
			}
		}
	}

	for _, path := range slices.Sorted(maps.Keys(exist)) {
		if !named[path] {
			t.Errorf("docs/internals/architecture.md does not say what %s is for", path)
		}
	}
	for _, path := range slices.Sorted(maps.Keys(named)) {
		if _, err := os.Stat(path); err != nil {
			t.Errorf("docs/internals/architecture.md names %s, which does not exist", path)
		}
	}
}

// Each function in the walkthrough tables of docs/internals/architecture.md is declared in the file
// that its row names.
func TestArchitectureNamesFunctions(t *testing.T) {
	enterRepository(t)
	page, err := os.ReadFile("docs/internals/architecture.md")
	require.NoError(t, err)
	rows := regexp.MustCompile("(?m)^\\| `(\\w+)\\.(\\w+)` \\| `([a-z_/]+\\.go)` \\|").FindAllStringSubmatch(string(page), -1)
	if len(rows) < 40 {
		t.Errorf("only %d rows name a function, want at least 40", len(rows))
	}
	for _, row := range rows {
		source, err := os.ReadFile(row[3])
		if err != nil {
			t.Error(err)
			continue
		}
		if !regexp.MustCompile(`(?m)^func \((\w+ )?\*?` + row[1] + `\) ` + row[2] + `\(`).Match(source) {
			t.Errorf("%s has no function %s.%s", row[3], row[1], row[2])
		}
	}
}

// doc.go names each exported type and each public package.
func TestPackageCommentIsComplete(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	comment, err := os.ReadFile("doc.go")
	require.NoError(t, err)

	var names []string
	for _, path := range goList(t, "-f", `{{if ne .Name "main"}}{{.ImportPath}}{{end}}`, "./...") {
		if path != module && !strings.Contains(path, "/internal/") && !strings.Contains(path, "/examples") {
			names = append(names, path)
		}
	}

	for _, name := range goList(t, "-f", `{{join .GoFiles "\n"}}`, ".") {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		ast.Inspect(file, func(n ast.Node) bool {
			if spec, ok := n.(*ast.TypeSpec); ok && spec.Name.IsExported() {
				names = append(names, spec.Name.Name)
			}
			return true
		})
	}

	for _, name := range names {
		if !strings.Contains(string(comment), "["+name+"]") {
			t.Errorf("doc.go does not name [%s]", name)
		}
	}
}

// Each link to a name in a doc comment, such as [DB.Put], has a target. go doc shows a dead link
// as plain text, and reports nothing.
func TestDocLinks(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	packages := map[string]*doc.Package{}
	comments := map[string][]string{}
	for _, path := range goList(t, "./...") {
		packages[path], comments[path] = parseDocs(t, path)
	}
	quoted := regexp.MustCompile(`"[^"\n]*"`) // quoted text such as "[WARN] text" is not a link
	links := 0
	for path, pkg := range packages {
		parser := pkg.Parser()
		parser.LookupSym = func(string, string) bool { return true } // so that dead links are parsed as links too
		printer := comment.Printer{DocLinkURL: func(link *comment.DocLink) string {
			links++
			target, known := packages[cmp.Or(link.ImportPath, path)]
			if known && link.Name != "" && !declares(target, link.Recv, link.Name) {
				t.Errorf("%s: the link to %s has no target", path, strings.TrimLeft(link.ImportPath+" "+link.Recv+"."+link.Name, " ."))
			}
			return ""
		}}
		for _, text := range comments[path] {
			printer.HTML(parser.Parse(quoted.ReplaceAllString(text, "")))
		}
	}
	if links < 500 {
		t.Errorf("only %d links were found, want at least 500", links)
	}
}

// parseDocs returns the documentation of a package of this module, and the texts of all its comments.
func parseDocs(t *testing.T, importPath string) (_ *doc.Package, comments []string) {
	t.Helper()
	names, err := filepath.Glob("." + strings.TrimPrefix(importPath, module) + "/*.go")
	require.NoError(t, err)
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(positions, name, nil, parser.ParseComments|parser.SkipObjectResolution)
		require.NoError(t, err)
		files = append(files, file)
		for _, group := range file.Comments {
			comments = append(comments, group.Text())
		}
	}
	pkg, err := doc.NewFromFiles(positions, files, importPath, doc.AllDecls|doc.AllMethods)
	require.NoError(t, err)
	return pkg, comments
}

// declares reports whether a package has a name, or a type with a method or field of that name.
func declares(pkg *doc.Package, typeName, name string) (found bool) {
	if pkg.Parser().LookupSym(typeName, name) {
		return true
	}
	for _, typ := range pkg.Types {
		if typ.Name != typeName {
			continue
		}
		ast.Inspect(typ.Decl, func(n ast.Node) bool {
			if field, ok := n.(*ast.Field); ok {
				found = found || slices.ContainsFunc(field.Names, func(id *ast.Ident) bool { return id.Name == name })
			}
			return !found
		})
	}
	return found
}

// The tests that the pages name exist, and so do the flags and variables of their commands.
func TestPagesNameExistingTests(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	definition := regexp.MustCompile(`func (Test\w+)\(|flag\.\w+\("(\w+\.\w+)"|Getenv\("(SKIFF_TEST_\w+)"`)
	defined := map[string]bool{
		"rapid.checks": true, // a flag of a library
		"TestOrders":   true, // the reader's test in docs/testing.md
		"TestUpstream": true, // a prefix for -run
	}
	require.NoError(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		source, err := os.ReadFile(path)
		for _, m := range definition.FindAllSubmatch(source, -1) {
			defined[string(slices.Concat(m[1:]...))] = true
		}
		return err
	}))

	use := regexp.MustCompile("\\b(Test[A-Z]\\w+)[`$' /]|[ `]-([a-z]{2,}\\.[a-z]+)\\b|\\b(SKIFF_TEST_\\w+)")
	for _, page := range append(pages(t), "CONTRIBUTING.md") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, m := range use.FindAllSubmatch(text, -1) {
			if name := string(slices.Concat(m[1:]...)); !defined[name] {
				t.Errorf("%s names %s, which does not exist", page, name)
			}
		}
	}
}
