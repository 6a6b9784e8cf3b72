package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// OutputFile is an output file named by the user. A regular file is replaced atomically once its
// content is complete and synced, and keeps its mode and owner. Other files, such as /dev/stdout or
// a named pipe, are written directly.
type OutputFile struct {
	*os.File
	Path string // final path with symlinks resolved; empty if the file is written directly
}

// removeLeftovers removes the temporary files that killed commands left next to path. A temporary
// file counts as abandoned if it has not been modified for an hour.
func removeLeftovers(path string) {
	dir, name := filepath.Split(path)
	entries, _ := os.ReadDir(cmp.Or(dir, ".")) // creating the file returns the error
	tempName := regexp.MustCompile(`^` + regexp.QuoteMeta(name) + `\.\d+\.tmp$`)
	for _, e := range entries {
		info, err := e.Info()
		if err == nil && tempName.MatchString(e.Name()) && time.Since(info.ModTime()) > time.Hour {
			_ = os.Remove(dir + e.Name())
		}
	}
}

// maxLinks is the number of symbolic links that Linux follows.
const maxLinks = 40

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
func CreateOutput(path string) (*OutputFile, error) {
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
		return &OutputFile{File: withoutSIGPIPE(os.Stdout)}, nil
	case !old.Mode().IsRegular(): // a device or pipe is written directly
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		return &OutputFile{File: f}, err
	}

	// Follow symlinks, so that the rename replaces the target and not the link. The target need not
	// exist yet.
	for range maxLinks {
		target, err := os.Readlink(path)
		if err != nil {
			break // not a link
		}
		if !filepath.IsAbs(target) {
			target = filepath.Dir(path) + string(filepath.Separator) + target
		}
		path = target
	}

	removeLeftovers(path)
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.tmp")
	if err != nil {
		if failed := new(fs.PathError); errors.As(err, &failed) {
			failed.Path = path // report the user's path, not the temporary file
		}
		return nil, err
	}

	o := &OutputFile{f, path}
	if old != nil {
		if err := o.copyOwnerAndMode(old); err != nil {
			o.Discard()
			return nil, err
		}
	}
	return o, nil
}

func isStdout(file fs.FileInfo) bool {
	stdout, err := os.Stdout.Stat()
	return err == nil && os.SameFile(file, stdout)
}

// copyOwnerAndMode gives f the owner and mode of the file that it replaces. If the owner cannot be
// set, which may require root, f loses its group and other permissions, because its group may
// differ from the old file's.
func (f *OutputFile) copyOwnerAndMode(old fs.FileInfo) error {
	mode := old.Mode().Perm()
	if setOwner(f.File, old) != nil {
		mode &= 0o700
	}

	// On an SMB share or a FAT disk, all files have one mode, and chmod can fail.
	err := f.Chmod(mode)
	if now, statErr := f.Stat(); statErr == nil && now.Mode() == old.Mode() {
		return nil
	}
	return err
}

// Commit syncs the temporary file and renames it to f.Path. A file that is written directly, such
// as a pipe, has no Path and is only closed.
func (f *OutputFile) Commit() error { return CommitAll(f) }

// CommitAll commits files that belong together. It syncs all of them before it renames any, so that
// only a failed rename can leave some replaced and others not.
func CommitAll(files ...*OutputFile) error {
	var err error
	var temporary []*OutputFile
	for _, f := range files {
		if f.Path != "" {
			temporary = append(temporary, f)
			err = errors.Join(err, fsync.File(f.File))
		}
		err = errors.Join(err, f.Close())
	}

	for i, f := range temporary {
		if err == nil {
			if err = os.Rename(f.Name(), f.Path); err != nil && i > 0 {
				err = fmt.Errorf("%w; %s is already replaced, so run the command again", err, temporary[i-1].Path)
			}
		}
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}
	if err != nil {
		return err
	}

	for _, f := range temporary {
		err = errors.Join(err, datadir.SyncDir(filepath.Dir(f.Path)))
	}
	return err
}

// Discard closes the file, and removes it if it is a temporary file. The old file at Path is left
// unchanged.
func (f *OutputFile) Discard() {
	_ = f.Close()
	if f.Path != "" {
		_ = os.Remove(f.Name())
	}
}

// MakePrivate restricts w to its owner if w is a regular file. Call it before writing a secret.
func MakePrivate(w io.Writer) error {
	f, ok := w.(*os.File)
	if !ok {
		return nil
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return err
	}
	return f.Chmod(0o600)
}
