package leveldb

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// childPath is an environment variable that makes the test binary open the database at that path,
// report it, and wait to be killed.
const childPath = "SKIFF_TEST_OPEN"

func runChild(path string) {
	if err := ReplicateFromEnv(); err != nil {
		fmt.Println(err)
		return
	}
	if _, err := OpenFile(path, nil); err != nil {
		fmt.Println(err)
		return
	}

	fmt.Println("open")
	select {}
}

// A program is killed repeatedly during the migration. In the end the cluster has all keys, and at
// no time can a program open the old directory by mistake.
func TestKilledDuringMigration(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const keys = 40_000
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	dir := t.TempDir()
	path := filepath.Join(dir, "db")
	fillMany(t, path, keys)
	environment := append(os.Environ(), "SKIFF_ACTIVE=all",
		childPath+"="+path, "SKIFF_ADDRESS="+addresses[0], "SKIFF_DIR="+filepath.Join(dir, "cluster"))

	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	kills := 5
	if testmode.Deep() {
		kills = 30
	}

	for opened := false; !opened; kills-- {
		if kills > 0 {
			opened, _ = openUntilSignal(t, environment, os.Kill, time.Duration(rnd.IntN(700))*time.Millisecond)
		} else {
			mustOpenInChild(t, environment)
			opened = true
		}

		if _, err := os.Stat(path); err != nil {
			t.Fatalf("nothing is at the path of the database: %v", err)
		}
		if n, err := readMarker(path); err != nil || opened && n == nil {
			t.Fatalf("the marker is %v, %v, and the program has opened the database: %v", n, err, opened)
		}
	}

	r, err := newReplica(addresses[0], optionsIn(filepath.Join(dir, "cluster")), nil)
	require.NoError(t, err)
	db, err := r.openFile(path, nil)
	require.NoError(t, err)
	defer db.Close()
	if got := strings.Count(keysOf(t, db), " ") + 1; got != keys {
		t.Errorf("%d keys are left of %d", got, keys)
	}
}

func fillMany(t testing.TB, path string, n int) {
	t.Helper()
	db, err := leveldb.OpenFile(path, nil)
	require.NoError(t, err)

	var b leveldb.Batch
	for i := range n {
		b.Put(fmt.Appendf(nil, "%08d", i), make([]byte, 200))
	}
	require.NoError(t, errors.Join(db.Write(&b, nil), db.Close()))
}

// mustOpenInChild fails the test unless the child opens the database. A child that hangs gets SIGQUIT,
// so that it prints its stacks.
func mustOpenInChild(t *testing.T, environment []string) {
	t.Helper()
	if opened, stderr := openUntilSignal(t, environment, syscall.SIGQUIT, 5*time.Minute); !opened {
		t.Fatalf("the program has not opened the database:\n%s", stderr)
	}
}

// openUntilSignal runs the child, and sends it a fatal signal after a timeout. It kills the child once
// that has opened the database.
func openUntilSignal(
	t *testing.T, environment []string, signal os.Signal, timeout time.Duration,
) (opened bool, stderr string) {
	t.Helper()
	var errorOutput strings.Builder
	child := exec.Command(os.Args[0])
	child.Env = environment
	child.Stderr = &errorOutput
	out, err := child.StdoutPipe()
	if err == nil {
		err = child.Start()
	}
	require.NoError(t, err)

	kill := time.AfterFunc(timeout, func() { _ = child.Process.Signal(signal) })
	defer kill.Stop()
	for lines := bufio.NewScanner(out); !opened && lines.Scan(); {
		if opened = lines.Text() == "open"; !opened {
			t.Errorf("the program says: %s", lines.Text())
		}
	}

	_ = child.Process.Kill()
	_ = child.Wait()
	return opened, errorOutput.String()
}
