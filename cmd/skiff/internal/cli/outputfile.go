package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/internal/storage/outfile"
)

// OutputName returns the name of an output for messages.
func OutputName(name string) string {
	if name == "-" {
		return "standard output"
	}
	return name
}

// WriteOutput calls write with the named file, or with standard output for "-", and shows a
// progress bar. The file is created or replaced only if write returns nil.
func WriteOutput(e *Env, name string, write func(io.Writer) error) error {
	if name == "-" {
		bar := newOutputProgress(e, e.Stdout)
		defer bar.Done()
		return write(io.MultiWriter(e.Stdout, bar))
	}

	f, err := CreateOutput(name)
	if err != nil {
		return err
	}

	bar := newOutputProgress(e, f.File)
	err = write(io.MultiWriter(f, bar))
	bar.Done()
	if err != nil {
		f.Discard()
		return err
	}
	return f.Commit()
}

// IsReplaced reports whether WriteOutput replaces the named output atomically, so that a failed call
// can be repeated.
func IsReplaced(name string) bool {
	old, err := os.Stat(name)
	return name != "-" && (err != nil || old.Mode().IsRegular() && !isStdout(old))
}

// GoesToStdout reports whether the named output is standard output.
func GoesToStdout(name string) bool {
	file, err := os.Stat(name)
	return name == "-" || err == nil && isStdout(file)
}

// MuteIfMerged makes cmd discard its messages if they would become part of its output and make it
// unreadable. That happens with 2>&1, under nohup, and on the terminal of "kubectl exec -t". The
// first argument names the output; the default is "-". The command's error is printed after
// [Env.Unmute].
func MuteIfMerged(e *Env, cmd *cobra.Command) {
	validate := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error { // before any warning about flags and settings
		output, outputErr := fileOf(e.Stdout).Stat() // an error for a nil file
		messages, messagesErr := fileOf(e.Stderr).Stat()
		isMerged := outputErr == nil && messagesErr == nil && os.SameFile(output, messages)

		if isMerged && (len(args) == 0 || GoesToStdout(args[0])) {
			e.mutedStderr, e.Stderr = e.Stderr, io.Discard
			cmd.SetErr(io.Discard)
		}
		return validate(cmd, args)
	}
}

// Unmute ends the effect of [MuteIfMerged].
func (e *Env) Unmute() {
	if e.mutedStderr != nil {
		e.Stderr, e.mutedStderr = e.mutedStderr, nil
	}
}

// CreateOutput opens path for writing. For a regular file, it opens a temporary file that Commit
// renames to path. The caller must call Commit or Discard. A new file is readable only by its
// owner.
func CreateOutput(path string) (*outfile.File, error) {
	old, err := os.Stat(path)
	switch {
	case path == "": // an unset shell variable; Commit would take the file for a device
		return nil, Usagef("the name of the output file is empty")
	case errors.Is(err, fs.ErrNotExist): // a new file; old is nil
	case err != nil:
		return nil, err
	case old.IsDir():
		return nil, fmt.Errorf("%s is a directory", path)
	case isStdout(old): // reopening it would overwrite it from the start
		return &outfile.File{File: withoutSIGPIPE(os.Stdout)}, nil
	case !old.Mode().IsRegular(): // a device or pipe is written directly
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		return &outfile.File{File: f}, err
	}

	return outfile.Replace(path, old)
}

func isStdout(file fs.FileInfo) bool {
	stdout, err := os.Stdout.Stat()
	return err == nil && os.SameFile(file, stdout)
}

// MakePrivate restricts w to its owner if w is a regular file that others can access. Any other mode
// stays, because a service may read the file through its group. Call it before writing a secret.
func MakePrivate(w io.Writer) error {
	f, ok := w.(*os.File)
	if !ok {
		return nil
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || info.Mode()&0o007 == 0 {
		return err
	}
	return f.Chmod(0o600)
}
