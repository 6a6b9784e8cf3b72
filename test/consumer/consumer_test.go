// Package consumer builds a program that uses Skiff together with other libraries, as users do.
package consumer

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// libraries lists the newest known versions of the libraries that the program imports. With
// SKIFF_TEST_DEEP, the test requests the latest versions instead.
var libraries = []string{
	"github.com/hashicorp/go-metrics@v0.7.0",
	"github.com/hashicorp/memberlist@v0.7.0",
	"github.com/hashicorp/raft@v1.8.0",
	"github.com/hashicorp/raft-wal/segment@v0.4.2",
	"github.com/multiformats/go-multiaddr@v0.16.1",
	"github.com/syndtr/goleveldb@v1.0.1-0.20220721030215-126854af5e6d",
	"github.com/vmihailenco/msgpack/v5@v5.4.1",
}

// The program is built with modules from the proxy, and from its vendor directory.
func TestProgram(t *testing.T) {
	checkout, err := filepath.Abs("../..") //nolint:forbidigo // go test sets $PWD to the package's directory
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	run := func(name string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
		return string(out)
	}

	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	run("go", "mod", "init", "example.com/program")
	run("go", "mod", "edit", "-require=github.com/skiffdb/skiff@v0.0.0", "-replace=github.com/skiffdb/skiff="+checkout)

	get := []string{"get"}
	for _, library := range libraries {
		if testmode.Deep() {
			path, _, _ := strings.Cut(library, "@")
			library = path + "@upgrade"
		}
		get = append(get, library)
	}
	run("go", get...)
	run("go", "mod", "tidy")
	t.Log(run("go", "list", "-m", "github.com/hashicorp/...", "github.com/multiformats/go-multiaddr",
		"github.com/syndtr/goleveldb", "github.com/vmihailenco/msgpack/v5"))

	for _, mod := range []string{"mod", "vendor"} {
		if mod == "vendor" {
			run("go", "mod", "vendor")
		}
		// -trimpath lets the build cache reuse the packages, although the directory changes.
		run("go", "build", "-trimpath", "-mod="+mod, "-o", "program", ".")
		// The last node warns of its lost quorum while the program stops.
		if out := run("./program"); !strings.Contains(out, "hello\n") {
			t.Errorf("with -mod=%s, want hello in the output; got:\n%s", mod, out)
		}
	}
}
