package logutil

import (
	"context"
	"log/slog"
)

// OrDefault returns logger. For nil, it returns the default of all Logger options: the current
// [slog.Default], for warnings and errors only.
func OrDefault(logger *slog.Logger) *slog.Logger {
	if logger != nil {
		return logger
	}
	return slog.New(warnFilter{slog.Default().Handler()})
}

// warnFilter drops the records below slog.LevelWarn.
type warnFilter struct{ slog.Handler }

func (w warnFilter) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && w.Handler.Enabled(ctx, level)
}

func (w warnFilter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warnFilter{w.Handler.WithAttrs(attrs)}
}

func (w warnFilter) WithGroup(name string) slog.Handler {
	return warnFilter{w.Handler.WithGroup(name)}
}
