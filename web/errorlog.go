package web

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// errorLogInterval is the time after a logged error in which further errors of its kind are only
// counted.
const errorLogInterval = 10 * time.Second

// errorLog logs the errors of one handler of Func, at a bounded rate for each kind of error. It has
// no timer: the handler's later requests report the omitted lines. It is safe for concurrent use,
// and the zero value is ready to use.
type errorLog struct {
	hasOmitted atomic.Bool // some count is not 0; spares the other requests the lock

	mu    sync.Mutex
	kinds map[string]omittedErrors // the keys are a fixed set of constants
}

// omittedErrors counts the errors of one kind that were not logged.
type omittedErrors struct {
	until time.Time // the end of the current interval
	count int
	last  string // the latest omitted line
}

// add logs a request's error, or counts it if an error of the same kind was logged recently.
func (l *errorLog) add(r *http.Request, kind string, err error) {
	// A client chooses the method, the path and the keys in the error, so they are cut and quoted.
	line := fmt.Sprintf("%.16s %.256q: %.2048q", r.Method, r.URL.Path, err)
	if l.admit(kind, line) {
		serverLog(r.Context()).Print(line)
	}
}

// admit reports whether a line may be logged now. Otherwise it counts the line.
func (l *errorLog) admit(kind, line string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kinds == nil {
		l.kinds = map[string]omittedErrors{}
	}

	omitted, now := l.kinds[kind], time.Now()
	admitted := !now.Before(omitted.until)
	if admitted {
		omitted.until = now.Add(errorLogInterval)
	} else {
		omitted.count++
		omitted.last = line
		l.hasOmitted.Store(true)
	}

	l.kinds[kind] = omitted
	return admitted
}

// reportOmitted logs the counts of the intervals that are over. ctx is the context of a request.
func (l *errorLog) reportOmitted(ctx context.Context) {
	if !l.hasOmitted.Load() {
		return
	}

	for _, line := range l.takeSummaries() {
		serverLog(ctx).Print(line) // without the lock, so that a blocked log holds only this request
	}
}

// takeSummaries forgets the intervals that are over, and returns a line for each that had
// omissions.
func (l *errorLog) takeSummaries() (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now, remains := time.Now(), false
	for kind, omitted := range l.kinds {
		switch {
		case omitted.count == 0:
		case now.Before(omitted.until):
			remains = true
		default:
			line := fmt.Sprintf("omitted errors of kind %s: %d; the last: %s", kind, omitted.count, omitted.last)
			lines = append(lines, line)
			delete(l.kinds, kind)
		}
	}

	l.hasOmitted.Store(remains)
	return lines
}

// serverLog returns the logger of the server that has received a request.
func serverLog(ctx context.Context) *log.Logger {
	if server, ok := ctx.Value(http.ServerContextKey).(*http.Server); ok && server.ErrorLog != nil {
		return server.ErrorLog
	}
	return log.Default()
}
