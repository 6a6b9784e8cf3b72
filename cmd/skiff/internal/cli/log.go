package cli

import (
	"io"
	"log/slog"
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

// AddLogFormat adds the flag --log-format to a command that keeps running.
func AddLogFormat(cmd *cobra.Command) {
	cmd.Flags().Var(&Choice{Value: "text", Words: []string{"text", "json"}},
		"log-format", "format of the log on standard error")
}

// StartLog applies --log-format after the flags are parsed. A second call has no effect.
func (e *Env) StartLog(cmd *cobra.Command) {
	if f := cmd.Flag("log-format"); f != nil && f.Value.String() == "json" && !e.logsJSON {
		e.logsJSON, e.Stderr = true, jsonLog{surviveClosedPipe(e.Stderr)}
		cmd.SetErr(e.Stderr)
	}
}

// NewLogger returns a logger that writes to standard error, in the format of --log-format.
func (e *Env) NewLogger(level slog.Level) *slog.Logger {
	options := &slog.HandlerOptions{Level: level}
	if e.logsJSON {
		return slog.New(slog.NewJSONHandler(e.Stderr, options))
	}
	return slog.New(slog.NewTextHandler(e.Stderr, options))
}

// surviveClosedPipe returns a writer to w whose failure does not raise SIGPIPE.
func surviveClosedPipe(w io.Writer) io.Writer {
	if f, ok := w.(*os.File); ok {
		return withoutSIGPIPE(f)
	}
	return w
}

// NewLog returns an asynchronous log that writes to w. droppedFormat is the format of the line that
// reports dropped lines; see [logutil.NewAsyncWriter].
func (e *Env) NewLog(w io.Writer, droppedFormat string) io.Writer {
	l := logutil.NewAsyncWriter(surviveClosedPipe(w), droppedFormat)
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
