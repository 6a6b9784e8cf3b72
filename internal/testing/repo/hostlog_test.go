package repo_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// logProgram prints everything that an import could change in the program's logging.
const logProgram = `package main

import (
	"fmt"
	"log"
	"log/slog"
	"os"
%s)

func main() {
	fmt.Printf("flags %%d, prefix %%q, writer %%T, standard error %%t, slog %%T\n",
		log.Flags(), log.Prefix(), log.Writer(), log.Writer() == os.Stderr, slog.Default().Handler())
	log.SetFlags(log.Flags() &^ (log.Ldate | log.Ltime))
	log.Print("from log")
	slog.Info("from slog", "key", "value")
}
`

// TestImportLeavesLoggingAlone compares a program that imports the public packages with one that
// does not.
func TestImportLeavesLoggingAlone(t *testing.T) {
	enterRepository(t)
	buildsPrograms(t)
	testmode.OnlyDeep(t)
	without := loggingWith(t, "")
	for _, path := range []string{"skiff", "skiff/skiffprom", "skiff/skifftest"} {
		if with := loggingWith(t, path); with != without {
			t.Errorf("with %s:\n%s\nwithout:\n%s", path, with, without)
		}
	}
}

func loggingWith(t *testing.T, path string) string {
	t.Helper()
	imports := ""
	if path != "" {
		imports = "\t_ \"github.com/skiffdb/" + path + "\"\n"
	}
	binary := filepath.Join(t.TempDir(), "program")
	goCommand(t, fmt.Sprintf(logProgram, imports), "build", "-o", binary)
	out, err := exec.CommandContext(t.Context(), binary).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}
