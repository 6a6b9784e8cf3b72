package root

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/peterh/liner"
	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// runInteractive serves the web UI, and runs the commands that the user types.
func (s *shell) runInteractive(ctx context.Context) (err error) {
	url, stopWebUI, err := ServeDemo(s.outer, s.cluster)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopWebUI()) }()
	s.welcome(url)
	return runInteractive(ctx, s.outer, s)
}

// runner executes command lines from a user or a script.
type runner interface {
	run(ctx context.Context, line string) error
	newRootCmd() *cobra.Command // the command tree, for completion
	prompt() string
}

// runInteractive runs the commands that the user types. The history is kept only in memory, because
// it contains values.
func runInteractive(ctx context.Context, e *cli.Env, r runner) error {
	catchInterrupts()
	terminal := liner.NewLiner()
	defer func() { _ = terminal.Close() }() // the terminal may be gone
	terminal.SetCtrlCAborts(true)
	terminal.SetTabCompletionStyle(liner.TabPrints)
	terminal.SetCompleter(func(line string) []string { return completeLine(r, line) })
	for {
		line, err := prompt(ctx, terminal, r.prompt())
		switch {
		case errors.Is(err, liner.ErrPromptAborted):
			continue
		case errors.Is(err, io.EOF):
			fmt.Fprintln(e.Stdout)
			return nil
		case err != nil:
			return err
		}
		terminal.AppendHistory(line)
		err = runUntilInterrupt(ctx, r, line)
		switch {
		case errors.Is(err, errQuit):
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		cli.Report(e.Stderr, err, false)
	}
}

// prompt reads a line, unless ctx is done first.
func prompt(ctx context.Context, terminal *liner.State, text string) (line string, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		line, err = terminal.Prompt(text)
	}()
	select {
	case <-done:
		return line, err
	case <-ctx.Done():
		return "", ctx.Err() // leaks the reader, but the process is about to exit
	}
}

// completeLine returns the possible completions of a line.
func completeLine(r runner, line string) []string {
	words, err := cli.SplitWords(line)
	if err != nil {
		return nil
	}
	if len(words) == 0 || strings.HasSuffix(line, " ") {
		words = append(words, "")
	}
	partial := words[len(words)-1]
	var lines []string
	for _, candidate := range completeWords(r, words) {
		if strings.HasPrefix(candidate, partial) {
			lines = append(lines, strings.TrimSuffix(line, partial)+candidate+" ")
		}
	}
	return lines
}

// completeWords returns the possible completions of the last word. It runs Cobra's hidden
// completion command, and parses its output.
func completeWords(r runner, words []string) []string {
	var out bytes.Buffer
	root := r.newRootCmd()
	cli.CompleteChoices(root)
	root.SetOut(&out)
	root.SetErr(io.Discard)
	root.SetArgs(append([]string{cobra.ShellCompNoDescRequestCmd}, words...))
	if root.Execute() != nil {
		return nil
	}
	candidates := strings.Split(out.String(), "\n")
	for i, c := range candidates {
		if strings.HasPrefix(c, ":") { // Cobra's directive line follows the candidates
			return candidates[:i]
		}
	}
	return nil
}
