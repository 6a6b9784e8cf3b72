package cli

import (
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/internal/base/logutil"
)

// logFlushTimeout is how long an exiting command waits for a slow reader of its log.
const logFlushTimeout = 5 * time.Second

// UseAsyncLog makes a long-running command write its log (standard error) asynchronously. If the
// reader of the log blocks or goes away, the command keeps working, and still exits on a signal.
func UseAsyncLog(e *Env, cmd *cobra.Command) {
	runE := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		e.Stderr = e.NewLog(e.Stderr, "%d log lines were dropped: the reader of standard error is too slow\n")
		return runE(cmd, args)
	}
}

// NewLog returns an asynchronous log that writes to w. droppedFormat is the format of the line that
// reports dropped lines; see [logutil.NewAsyncWriter].
func (e *Env) NewLog(w io.Writer, droppedFormat string) io.Writer {
	if f, ok := w.(*os.File); ok {
		w = withoutSIGPIPE(f)
	}
	l := logutil.NewAsyncWriter(w, droppedFormat)
	e.logs = append(e.logs, l)
	return l
}

// FlushLogs waits until the asynchronous logs are written. It gives up on a log whose reader is
// stuck.
func (e *Env) FlushLogs() {
	for _, l := range e.logs {
		l.Flush(logFlushTimeout)
	}
}
