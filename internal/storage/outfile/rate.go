package outfile

import (
	"context"
	"io"

	"golang.org/x/time/rate"
)

// BackupRate is the default rate of a backup, in bytes per second. At this rate, a busy leader on two
// cores keeps 90% of its write throughput.
const BackupRate = 16 << 20

// RateLimited returns a writer that writes at most perSecond bytes per second to w. 0 means no
// limit.
func RateLimited(ctx context.Context, w io.Writer, perSecond int64) io.Writer {
	if perSecond == 0 {
		return w
	}
	chunkSize := int(min(max(perSecond/10, 1), 1<<20)) // 100 ms worth, at most 1 MiB
	return &limitedWriter{ctx, w, rate.NewLimiter(rate.Limit(perSecond), chunkSize), chunkSize}
}

// limitedWriter is the writer that RateLimited returns.
type limitedWriter struct {
	ctx       context.Context
	w         io.Writer
	limiter   *rate.Limiter
	chunkSize int // maximum bytes per write to w
}

func (l *limitedWriter) Write(b []byte) (written int, err error) {
	for written < len(b) {
		next := b[written:min(len(b), written+l.chunkSize)]
		if err := l.limiter.WaitN(l.ctx, len(next)); err != nil {
			return written, err
		}
		n, err := l.w.Write(next)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
