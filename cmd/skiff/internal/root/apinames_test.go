package root

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The library's errors name Go options. Commands print the equivalent flags instead.
func TestErrorsNameFlags(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ text, want string }{
		{
			"10.0.0.1:1 is about to found a cluster; start it with Options.Join or Options.AwaitJoin",
			"10.0.0.1:1 is about to found a cluster; start it with --join or --await-join",
		},
		{
			"start it with Options.Join or Options.AwaitJoin (--await-join)",
			"start it with --join or --await-join",
		},
		{
			"start with Join (--join MEMBER) to become a member again",
			"start with --join MEMBER to become a member again",
		},
		{
			"and start them with Join: --join 10.0.0.1:1. To keep",
			"and start them with --join 10.0.0.1:1. To keep",
		},
		{
			"say that the node has moved (MovedFrom, --moved-from)",
			"say that the node has moved (--moved-from)",
		},
		{
			"value of 9000000 bytes, the limit is 8388608 (MaxValueSize)",
			"value of 9000000 bytes, the limit is 8388608",
		},
		{
			"to accept that, use Options.Accept, 'skiff link add NAME ADDRESS --accept'",
			"to accept that, use 'skiff link add NAME ADDRESS --accept'",
		},
		{
			`the key "with Join or \" Peers" and open /srv/Peers/Join: is a directory`,
			`the key "with Join or \" Peers" and open /srv/Peers/Join: is a directory`,
		},
	} {
		if got := cli.Messages(errors.New(test.text))[0]; got != test.want {
			t.Errorf("got  %s\nwant %s", got, test.want)
		}
	}
}

// notInCommands lists texts that contain Go API names, but that no command prints as an error.
var notInCommands = []string{
	"see Options.TLS",           // a warning
	"web.Options.Origins",       // serve checks --api-origin itself
	"web.Options.Anonymous",     // an HTTP response, of any program
	"or set Discover",           // commands check for missing nodes themselves
	"WebAssembly; set InMemory", // the command does not run there
}

// TestNoErrorNamesGoOptions checks all string literals in the library's packages that the command
// links.
func TestNoErrorNamesGoOptions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	serve, _, err := newRootCmd(&cli.Env{}).Find([]string{"serve"})
	require.NoError(t, err)
	goNames := goOptionNames()

	texts := 0
	for _, file := range librarySources(t) {
		eachText(t, file, func(text string, option bool) {
			texts++
			if option {
				text = optionErrorText(serve, &skiff.OptionError{Field: "Dir", Reason: text})
			}

			printed := asPrinted(text)
			if found := goNames.FindString(printed); found != "" {
				t.Errorf("%s: %q has %s", file, printed, found)
			}
		})
	}

	if texts < 1000 {
		t.Errorf("found %d texts, want at least 1000", texts)
	}
}

// goOptionNames matches the names of the library's options.
func goOptionNames() *regexp.Regexp {
	var names []string
	for _, options := range []reflect.Type{reflect.TypeFor[skiff.Options](), reflect.TypeFor[skiff.DialOptions]()} {
		for _, f := range reflect.VisibleFields(options) {
			if f.IsExported() && f.Name != "TLS" && f.Name != "Network" { // these are also ordinary words
				names = append(names, f.Name)
			}
		}
	}
	return regexp.MustCompile(`Options\.|\b(` + strings.Join(names, "|") + `)\b`)
}

// librarySources returns the source files of the library's packages that the command links, without
// tests.
func librarySources(t *testing.T) (sources []string) {
	t.Helper()
	const dirsOfThisModule = `{{with .Module}}{{if .Main}}{{$.Dir}}{{end}}{{end}}`
	dirs, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", dirsOfThisModule, ".").Output()
	require.NoError(t, err)
	here, err := os.Getwd()
	require.NoError(t, err)

	for dir := range strings.FieldsSeq(string(dirs)) {
		if strings.HasPrefix(dir, filepath.Dir(here)) { // a package of the command
			continue
		}

		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		require.NoError(t, err)
		for _, file := range files {
			if !strings.HasSuffix(file, "_test.go") {
				sources = append(sources, file)
			}
		}
	}
	return sources
}

// asPrinted returns an error's text as the command prints it, without the parts in notInCommands.
func asPrinted(text string) string {
	text = strings.Join(cli.Messages(errors.New(text)), "\n")
	for _, other := range notInCommands {
		text = strings.ReplaceAll(text, other, "")
	}
	return text
}

// eachText calls f with each multi-word string literal in a file, and with whether the literal
// belongs to an OptionError.
func eachText(t *testing.T, file string, f func(text string, option bool)) {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
	require.NoError(t, err)
	var optionEnds token.Pos
	ast.Inspect(parsed, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CompositeLit:
			if name, ok := n.Type.(*ast.Ident); ok && name.Name == "OptionError" {
				optionEnds = n.End()
			}
		case *ast.BasicLit:
			if text, err := strconv.Unquote(n.Value); err == nil && strings.Contains(text, " ") {
				f(text, n.Pos() < optionEnds)
			}
		}
		return true
	})
}
