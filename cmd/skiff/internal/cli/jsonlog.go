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

// levelOf returns the level of a printed line, by its first word.
func levelOf(line string) slog.Level {
	switch word, _, _ := strings.Cut(line, " "); word {
	case "skiff:", "failed":
		return slog.LevelError
	case "warning:":
		return slog.LevelWarn
	}
	return slog.LevelInfo
}
