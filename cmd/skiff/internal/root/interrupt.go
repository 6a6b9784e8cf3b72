package root

import (
	"context"
	"os"
	"os/signal"
)

// catchInterrupts keeps SIGINT from terminating this process, and from canceling the context of
// Main.
func catchInterrupts() {
	signal.Reset(os.Interrupt)                           // unregisters the handler of Main
	signal.Notify(make(chan os.Signal, 1), os.Interrupt) // never read: signals are dropped
}

// runUntilInterrupt executes a line. Ctrl-C cancels only this command: the shell continues, and a
// demo keeps its data.
func runUntilInterrupt(ctx context.Context, r runner, line string) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	return r.run(ctx, line)
}
