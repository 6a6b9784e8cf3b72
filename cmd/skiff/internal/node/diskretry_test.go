package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// A node that stopped because of its disk is restarted until it succeeds, another error occurs, or
// a signal arrives.
func TestKeepServing(t *testing.T) {
	t.Parallel()
	failed := func(cause error) error {
		return fmt.Errorf("%w: %w", skiff.ErrFailed, &fs.PathError{Op: "write", Path: "log.db", Err: cause})
	}
	full, broken, other := failed(syscall.ENOSPC), failed(syscall.EIO), failed(errors.New("unknown command"))
	files, memory := failed(syscall.EMFILE), failed(syscall.ENOMEM)

	type life struct {
		started bool
		lasts   time.Duration
		err     error
	}
	never := time.Duration(1 << 62)

	for _, test := range []struct {
		name   string
		lives  []life          // the runs of the node, in order
		signal time.Duration   // when the signal arrives
		begins []time.Duration // start times of the runs
		lines  []string        // output on standard error
		want   error
	}{
		{"it ends in order", []life{{true, time.Hour, nil}}, never, []time.Duration{0}, nil, nil},
		{"it does not start", []life{{false, 0, full}}, never, []time.Duration{0}, nil, full},
		{"something else stops it", []life{{true, time.Hour, other}}, never, []time.Duration{0}, nil, other},
		{
			"full for a while",
			[]life{{true, time.Minute, full}, {false, 0, full}, {false, 0, full}, {true, time.Hour, nil}},
			never,
			[]time.Duration{0, 61 * time.Second, 63 * time.Second, 67 * time.Second},
			[]string{"no space"},
			nil,
		},
		{
			"damaged, and repaired at the next start",
			[]life{{true, time.Minute, errRepairable}, {true, time.Hour, nil}},
			never,
			[]time.Duration{0, 61 * time.Second},
			[]string{"a restart repairs it"},
			nil,
		},
		{
			"too many open files",
			[]life{{true, time.Minute, files}, {false, 0, files}, {true, time.Hour, nil}},
			never,
			[]time.Duration{0, 61 * time.Second, 63 * time.Second},
			[]string{"too many open files"},
			nil,
		},
		{
			"out of memory for a moment",
			[]life{{true, time.Hour, memory}, {false, 0, memory}, {true, time.Hour, memory}, {true, time.Hour, nil}},
			never,
			[]time.Duration{0, time.Hour + 1*time.Second, time.Hour + 3*time.Second, 2*time.Hour + 4*time.Second},
			[]string{"cannot allocate memory; trying again for a minute", "cannot allocate memory"},
			nil,
		},
		{
			"out of memory for good",
			[]life{
				{true, time.Hour, full}, {true, 5 * time.Second, memory}, {true, 0, memory},
				{false, 0, memory}, {false, 0, memory}, {false, 0, memory}, {false, 0, memory}, {false, 0, memory},
			},
			never,
			[]time.Duration{
				0, time.Hour + 1*time.Second, time.Hour + 8*time.Second, time.Hour + 12*time.Second, time.Hour + 20*time.Second,
				time.Hour + 36*time.Second, time.Hour + 66*time.Second,
			},
			[]string{"no space", "cannot allocate memory", "cannot allocate memory"},
			memory,
		},
		{
			"full, and then broken",
			[]life{{true, 0, full}, {false, 0, broken}, {false, 0, full}, {false, 0, other}},
			never,
			[]time.Duration{0, 1 * time.Second, 3 * time.Second, 7 * time.Second},
			[]string{"no space", "input/output error", "no space"},
			other,
		},
		{
			"full twice",
			[]life{{true, 0, full}, {false, 0, full}, {true, time.Minute, full}, {true, time.Hour, nil}},
			never,
			[]time.Duration{0, 1 * time.Second, 3 * time.Second, 64 * time.Second},
			[]string{"no space", "no space"},
			nil,
		},
		{
			"it starts, and finds out when it writes",
			[]life{{true, 0, full}, {true, 0, full}, {true, 0, full}, {true, time.Hour, nil}},
			never,
			[]time.Duration{0, 1 * time.Second, 3 * time.Second, 7 * time.Second},
			[]string{"no space", "no space", "no space"},
			nil,
		},
		{
			"a signal while it waits",
			[]life{{true, 0, full}, {false, 0, full}},
			2 * time.Second,
			[]time.Duration{0, 1 * time.Second},
			[]string{"no space"},
			nil,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), test.signal)
				defer cancel()

				var stderr bytes.Buffer
				var begins []time.Duration
				start := time.Now()
				err := keepServing(ctx, &cli.Env{Stderr: &stderr}, "/ip4/10.0.0.1/tcp/9490", func(context.Context) (bool, error) {
					l := test.lives[len(begins)]
					begins = append(begins, time.Since(start))
					time.Sleep(l.lasts)
					return l.started, l.err
				})

				if err != test.want {
					t.Errorf("it ends with %v, want %v", err, test.want)
				}
				if !slices.Equal(begins, test.begins) {
					t.Errorf("nodes begin at %v, want %v", begins, test.begins)
				}
				lines := strings.Split(strings.TrimSuffix(stderr.String(), "\n"), "\n")
				if stderr.Len() == 0 {
					lines = nil
				}
				if !slices.EqualFunc(lines, test.lines, strings.Contains) {
					t.Errorf("it says %q, want %q", lines, test.lines)
				}
			})
		})
	}
}

// The backoff is at most 30 s.
func TestKeepServingWaitIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		lives := 0
		err := keepServing(ctx, &cli.Env{Stderr: &bytes.Buffer{}}, "", func(context.Context) (bool, error) {
			lives++
			return lives == 1, syscall.EDQUOT
		})
		if err != nil || lives < 120 {
			t.Errorf("got %d starts in an hour, %v, want at least 120 (one per 30 s) and no error", lives, err)
		}
	})
}

func TestRestartableCause(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ err, want error }{
		{nil, nil},
		{errors.New("x"), nil},
		{syscall.EACCES, nil},
		{&fs.PathError{Err: syscall.EROFS}, syscall.EROFS},
		{errors.Join(skiff.ErrFailed, syscall.EIO), syscall.EIO},
		{&skiff.Error{Kind: skiff.ErrFailed, Err: syscall.ENOSPC}, syscall.ENOSPC},
	} {
		if got := restartableCause(test.err); got != test.want {
			t.Errorf("%v: %v, want %v", test.err, got, test.want)
		}
	}
}
