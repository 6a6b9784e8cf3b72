package root

import (
	"bufio"
	"context"
	"fmt"
	"time"
)

// tour lists the steps that the demo runs when its input contains no command.
var tour = []struct{ comment, command string }{
	{"Three nodes run in this process and form one cluster.", "nodes"},
	{"Any node accepts writes.", "put greeting hello"},
	{"Crash the leader. The other two elect a new one.", "kill leader"},
	{"The acknowledged write has survived.", "get greeting"},
	{"Two of three nodes are a quorum, so writes continue.", "put farewell goodbye"},
	{"The crashed node restarts and catches up.", "restart"},
	{"Before maintenance, let the leader hand over, and keep it from leading.", "weaken leader"},
	{"Remove a member. The other two continue.", "leave 3"},
	{"It joins again, and catches up.", "join 3"},
	{"All three replicas have the same checksum.", "checksum"},
}

// runTour prints each step of the tour and runs it.
func (s *shell) runTour(ctx context.Context) error {
	if err := s.cluster.heal(ctx); err != nil { // undo faults injected from the web UI
		return err
	}
	for _, step := range tour {
		// On a busy machine, an election or a restart can take longer than a command's timeout.
		readyCtx, cancel := context.WithTimeout(ctx, time.Minute)
		err := s.cluster.waitReady(readyCtx)
		cancel()
		if err != nil {
			return err
		}
		fmt.Fprintf(s.outer.Stdout, "# %s\n%s%s\n", step.comment, s.prompt(), step.command)
		if err := s.run(ctx, step.command); err != nil {
			return err
		}
		fmt.Fprintln(s.outer.Stdout)
	}
	_, err := fmt.Fprintln(s.outer.Stdout, "# Standard input had no commands, so this was the tour. For a prompt and the web UI,\n"+
		"# run 'skiff demo' in a terminal (with Docker: docker run -it).")
	return err
}

// inputNoticeDelay is how long the demo waits for standard input before it prints a notice. A piped
// script arrives sooner, so it gets no extra output.
const inputNoticeDelay = time.Second

// awaitInput waits for the first byte of standard input, or EOF. After inputNoticeDelay, it starts
// the web UI, and prints a notice to standard error. With hasTour, the notice mentions that EOF
// starts the tour. The caller must call stop, which stops the web UI.
func (s *shell) awaitInput(in *bufio.Reader, hasTour bool) (stop func() error) {
	hasInput := make(chan struct{})
	go func() {
		defer close(hasInput)
		_, _ = in.Peek(1) // a pipe returns its error again to the next read
	}()
	defer s.failOverIfKilled() // the user may stop the current node in the web UI meanwhile
	select {
	case <-hasInput:
		return func() error { return nil }
	case <-time.After(inputNoticeDelay):
	}
	url, stop, err := ServeDemo(s.outer, s.cluster)
	if err != nil {
		stop = func() error { return nil }
		url = fmt.Sprintf("not available (%v)", err)
	}
	hint := "'help' lists them"
	if hasTour {
		hint += "; close the input for a short tour"
	}
	fmt.Fprintf(s.outer.Stderr, "skiff: waiting for commands on standard input (%s). Web UI: %s\n", hint, url)
	<-hasInput
	return stop
}
