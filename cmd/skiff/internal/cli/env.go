package cli

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/term"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/sources"
	"github.com/skiffdb/skiff/internal/base/logutil"
)

// Env provides commands with standard streams, environment variables and connections. Tests and the
// demo substitute their own for the process's.
type Env struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Getenv         func(string) string
	Open           Opener
	OwnsProcess    bool                   // the command is the only one that this process runs
	logs           []*logutil.AsyncWriter // see NewLog
	logsJSON       bool                   // see StartLog
	mutedStderr    io.Writer              // see MuteIfMerged
}

// Opener connects to the database at the given nodes. The caller must call release.
type Opener func(ctx context.Context, nodes []string, o skiff.DialOptions) (db *skiff.DB, release func(), err error)

// ProcessEnv returns the Env of this process.
func ProcessEnv() *Env {
	return &Env{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Getenv: os.Getenv, Open: Dial, OwnsProcess: true}
}

// Dial is the default [Opener]. Besides addresses, nodes may list discovery sources such as
// dns:HOST:PORT.
func Dial(ctx context.Context, nodes []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
	addresses, discoverer, err := sources.Split(nodes)
	if err != nil {
		return nil, nil, Usagef("%w", err)
	}
	o.Discover = discoverer
	db, err := skiff.Dial(ctx, addresses, o)
	if err != nil {
		return nil, nil, err
	}
	return db, func() { _ = db.Close() }, nil
}

// IsTerminal reports whether a reader or writer is a terminal.
func IsTerminal(stream any) bool {
	f := fileOf(stream)
	return f != nil && term.IsTerminal(int(f.Fd()))
}

// fileOf returns the file underlying a stream or an asynchronous log, or nil.
func fileOf(stream any) *os.File {
	if log, ok := stream.(*logutil.AsyncWriter); ok {
		stream = log.Unwrap()
	}
	f, _ := stream.(*os.File)
	return f
}

// NoInput replaces the standard input of commands while the shell reads a script from the real
// standard input. Every read fails.
type NoInput struct{}

func (NoInput) Read([]byte) (int, error) {
	return 0, errors.New("standard input is in use for the shell's script: name a file, or skip a confirmation with --yes")
}

// ChildStdin returns the standard input for a child process. While "skiff shell" runs a script, it
// returns nil (the null device), because os/exec would report the read error of [NoInput] after the
// child has run.
func (e *Env) ChildStdin() io.Reader {
	if _, script := e.Stdin.(NoInput); script {
		return nil
	}
	return e.Stdin
}

// ChildStderr returns the standard error for a child process. It bypasses the asynchronous log,
// which may drop lines, and whose pipe would stay open as long as any background process that the
// child leaves behind.
func (e *Env) ChildStderr() io.Writer {
	stream := e.Stderr
	if log, ok := stream.(*logutil.AsyncWriter); ok && e.logsJSON {
		stream = log.Unwrap().(jsonLog).to
	}
	if f := fileOf(stream); f != nil {
		return f
	}
	return e.Stderr
}
