package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"strings"
)

// jsonLog turns each line that a command prints to its log into a JSON record, so that a log
// collector gets only JSON. A line that is a JSON object already passes unchanged. Each write must
// consist of whole lines.
type jsonLog struct{ to io.Writer }

// Write implements io.Writer.
func (l jsonLog) Write(p []byte) (int, error) {
	var records bytes.Buffer
	logger := slog.New(slog.NewJSONHandler(&records, nil))
	for line := range strings.Lines(string(p)) {
		switch text := strings.TrimSpace(line); {
		case text == "":
		case text[0] == '{' && json.Valid([]byte(text)):
			records.WriteString(text + "\n")
		default:
			logger.Log(context.Background(), levelOf(text), text)
		}
	}
	_, err := l.to.Write(records.Bytes())
	return len(p), err
}

// lineLevels maps the start of a printed line to its level. The first match counts.
var lineLevels = []struct {
	prefix string
	level  slog.Level
}{
	{"skiff: waiting for ", slog.LevelInfo},
	{"skiff: the command is not run: ", slog.LevelInfo}, // lock --once
	{"skiff: ", slog.LevelError},
	{"failed ", slog.LevelError},
	{"warning: ", slog.LevelWarn},
}

// levelOf returns the level of a printed line.
func levelOf(line string) slog.Level {
	for _, l := range lineLevels {
		if strings.HasPrefix(line, l.prefix) {
			return l.level
		}
	}
	return slog.LevelInfo
}
