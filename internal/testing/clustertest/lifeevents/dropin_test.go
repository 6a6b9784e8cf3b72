package lifeevents_test

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/leveldb"
)

// The drop-in continues if its program finds the later value. Its cluster has one machine.
func dropIn(w *world) func() outcome {
	runProgram(w.original, "copy")
	w.takeCopy()
	runProgram(w.original, "later")

	return func() outcome {
		result := runProgram(w.subject, "next")
		if result.Err != "" {
			return stops(errors.New(result.Err))
		}
		return outcomeOfValue(w, result.Found)
	}
}

// programVariable holds a programRun in JSON. Package leveldb can be configured only once per
// process, so each run is a process of its own.
const programVariable = "SKIFF_TEST_DROP_IN"

// programRun is the input of a program that opens its database, and replaces the value of "k".
type programRun struct {
	Address, Machine string
	TLS              *skiff.TLS
	Value            string
	ResultFile       string
}

type programResult struct{ Found, Err string }

// runProgram runs the program on a cluster's machine, in place of its node.
func runProgram(c *cluster, value string) (result programResult) {
	c.stop()
	defer c.mustStart()

	machine, _ := address.SplitGroup(c.addresses[0])
	run := programRun{
		Address:    machine,
		Machine:    c.machines[0],
		TLS:        c.tls(),
		Value:      value,
		ResultFile: filepath.Join(c.w.TempDir(), "result"),
	}
	input, err := json.Marshal(run)
	require.NoError(c.w, err)

	child := exec.CommandContext(c.w.Context(), os.Args[0], "-test.run=^TestDropInProgram$")
	child.Env = append(os.Environ(), programVariable+"="+string(input))
	if out, err := child.CombinedOutput(); err != nil {
		c.w.Fatalf("run the program: %v\n%s", err, out)
	}

	output, err := os.ReadFile(run.ResultFile)
	require.NoError(c.w, err)
	require.NoError(c.w, json.Unmarshal(output, &result))
	return result
}

// TestDropInProgram is the process that runProgram starts.
func TestDropInProgram(t *testing.T) {
	var run programRun
	if json.Unmarshal([]byte(os.Getenv(programVariable)), &run) != nil {
		return
	}

	clustertest.Bubble(t, func(t *testing.T) {
		require.NoError(t, leveldb.Configure(leveldb.Config{Address: run.Address, Options: skiff.Options{
			Dir:       filepath.Dir(dataDir(run.Machine)),
			Peers:     []string{run.Address},
			TLS:       run.TLS,
			Transport: memnet.New().Host(run.Address),
			Logger:    clustertest.Logger(),
		}}))

		output, err := json.Marshal(replaceValue(t, filepath.Join(run.Machine, group), run.Value))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(run.ResultFile, output, 0o600))
	})
}

func replaceValue(t *testing.T, path, value string) programResult {
	db, err := leveldb.OpenFile(path, nil)
	if err != nil {
		return programResult{Err: err.Error()}
	}
	defer func() { require.NoError(t, db.Close()) }()

	found, err := db.Get([]byte("k"), nil)
	if !errors.Is(err, leveldb.ErrNotFound) {
		require.NoError(t, err)
	}
	clustertest.MustPut(t, db, "k", value)
	return programResult{Found: string(found)}
}
