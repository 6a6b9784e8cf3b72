package main

import (
	"bufio"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

// embeddingResult is the cost of a minimal program that embeds one system; see embedding/.
type embeddingResult struct {
	System      string `json:"system"`
	BinaryBytes int64  `json:"binary_bytes"`
	Modules     int    `json:"modules"`   // linked dependencies, including the system's own
	RSSBytes    uint64 `json:"rss_bytes"` // of a cluster of one member, after idlePeriod
}

func measureEmbedding(ctx context.Context, c config, dir string, r *results) error {
	for _, system := range c.asProcesses() {
		progress("embedding: %s", system)
		one, err := measureProgram(ctx, system, filepath.Join(dir, system))
		if err != nil {
			return fmt.Errorf("embedding %s: %w", system, err)
		}
		r.Embedding = append(r.Embedding, one)
	}
	return nil
}

// measureProgram builds the minimal program of a system at the path program, and runs it. The
// working directory must be bench/.
func measureProgram(ctx context.Context, system, program string) (r embeddingResult, err error) {
	if out, err := exec.CommandContext(ctx, "go", "build", "-o", program,
		"./embedding/"+system).CombinedOutput(); err != nil {
		return r, fmt.Errorf("%w: %s", err, out)
	}

	file, err := os.Stat(program)
	if err != nil {
		return r, err
	}
	build, err := buildinfo.ReadFile(program)
	if err != nil {
		return r, err
	}
	r = embeddingResult{System: system, BinaryBytes: file.Size(), Modules: len(build.Deps)}
	r.RSSBytes, err = idleMemory(ctx, program)
	return r, err
}

// idleMemory returns the resident memory of a minimal program, idlePeriod after it is ready.
func idleMemory(ctx context.Context, program string) (_ uint64, err error) {
	ports, err := freeport.Find(1)
	if err != nil {
		return 0, err
	}

	cmd := exec.CommandContext(ctx, program, program+".data", fmt.Sprintf("127.0.0.1:%d", ports[0]))
	cmd.Stderr = os.Stderr
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, stdin.Close(), cmd.Wait()) }()

	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		return 0, err
	}

	time.Sleep(idlePeriod)
	use, err := useOf(cmd.Process.Pid)
	return use.rss, err
}
