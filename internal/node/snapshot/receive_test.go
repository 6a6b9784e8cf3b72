package snapshot

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestInterruptedTransferLeavesNoFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state")
	from, to := sender(t, 9), newNode(t, dir)
	to.apply(t, history(1, 3)...)
	sum := to.checksum(t)
	before := names(t, dir)

	size := 0
	token, sent, received := transfer(t, from, to, func(c net.Conn) net.Conn { return counter{c, &size} })
	if sent != nil || received != nil || len(token) == 0 {
		t.Fatalf("sender: %v, receiver: %v, token %q; want no errors, and a token", sent, received, token)
	}
	require.NoError(t, to.Close())
	if got := names(t, dir); !slices.Equal(got, before) {
		t.Fatalf("a state that was never restored leaves %q, want %q", got, before)
	}

	r := rand.New(rand.NewPCG(1, 2))
	for at := 0; at < size; at += 1 + r.IntN(60) {
		for _, flip := range []bool{false, true} {
			_, sent, received := transfer(t, from, to, func(c net.Conn) net.Conn { return &corruptingConn{c, at, flip} })
			if received == nil || sent == nil {
				t.Errorf("byte %d of %d, flipped %v: sender %v, receiver %v, want errors from both",
					at, size, flip, sent, received)
			}
			if got := names(t, dir); !slices.Equal(got, before) {
				t.Fatalf("byte %d of %d, flipped %v: there are %q, want %q", at, size, flip, got, before)
			}
		}
	}

	if to.checksum(t) != sum {
		t.Error("a broken transfer changed the state")
	}
	if to.received != nil {
		t.Error("a broken transfer left a received state")
	}
}

// stream is a fake connection from which a receiver reads fixed input. It discards replies.
type stream struct{ io.Reader }

func (stream) Write(b []byte) (int, error) { return len(b), nil }
func (stream) Close() error                { return nil }

// hostile returns malformed starts of transfers.
func hostile(t testing.TB) map[string][]byte {
	framed := func(b ...byte) []byte {
		var frame bytes.Buffer
		require.NoError(t, writeFrame(&frame, b))
		return frame.Bytes()
	}
	return map[string][]byte{
		"nothing":                {},
		"half a size":            {0, 0},
		"a head beyond limits":   {0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0},
		"a head cut short":       framed(0x80, 1, 2, 3)[:9],
		"a changed head":         append(framed(0x80)[:8], 0x81),
		"a head of garbage":      framed(0xc1),
		"a head of another type": framed(0x91, 0x01),
		"an array of 4 billion":  framed(0xdd, 0xff, 0xff, 0xff, 0xff),
		"a head and no state":    framed(0x80),
	}
}

func TestReceiveRefusesInvalidHeaders(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state")
	to := newNode(t, dir)
	before := names(t, dir)
	for name, b := range hostile(t) {
		if err := to.Receive(t.Context(), "leader", stream{bytes.NewReader(b)}); err == nil {
			t.Errorf("%s: no error", name)
		}
		if got := names(t, dir); !slices.Equal(got, before) {
			t.Errorf("%s: there are %q, want %q", name, got, before)
		}
	}
}

// recorder is a fake connection that records the sender's bytes, and never replies.
type recorder struct {
	net.Conn
	bytes.Buffer
}

func (r *recorder) Write(b []byte) (int, error) { return r.Buffer.Write(b) }
func (r *recorder) Read([]byte) (int, error)    { return 0, io.EOF }

// Any input leaves the current state unchanged, and is either rejected or kept for Restore.
func FuzzReceive(f *testing.F) {
	for _, b := range hostile(f) {
		f.Add(b)
	}
	out, err := sender(f, 3).Open()
	require.NoError(f, err)
	var sent recorder
	_, _ = out.Send(f.Context(), "follower", &sent)
	require.NoError(f, out.Close())
	f.Add(sent.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		to := newNode(t, "")
		if err := to.Receive(t.Context(), "leader", stream{bytes.NewReader(b)}); (err == nil) != (to.received != nil) {
			t.Errorf("received %v, %v, want either a state or an error", to.received, err)
		}
		if to.applied() != 0 {
			t.Errorf("applied %d, want 0", to.applied())
		}
	})
}

// readFrame allocates memory only for the bytes that arrive, not for the announced length.
func FuzzReadFrame(f *testing.F) {
	var b bytes.Buffer
	require.NoError(f, writeFrame(&b, []byte("token")))
	f.Add(b.Bytes())
	f.Add(binary.BigEndian.AppendUint64(nil, maxHeader<<32))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got, err := readFrame(r, maxHeader)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > 64<<10+4*uint64(len(b)) {
			t.Errorf("%d bytes were allocated for %d, want at most %d", used, len(b), 64<<10+4*len(b))
		}
		var again bytes.Buffer
		require.NoError(t, writeFrame(&again, got))
		if err == nil && !bytes.Equal(again.Bytes(), b[:len(b)-r.Len()]) {
			t.Errorf("%x: got %q, want an error or a value that encodes to the input", b, got)
		}
	})
}

// An incoming transfer starts only after the previous transfer has returned.
func TestOneTransferIsReceivedAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Transfers{}
		end := func() {}
		for i := range 3 {
			begun := make(chan func(), 1)
			go func() { begun <- s.preempt(func() {}) }()
			synctest.Wait()
			if i > 0 && len(begun) > 0 {
				t.Errorf("transfer %d started before the previous transfer returned", i)
			}
			end()
			end = <-begun
		}
		end()
	})
}

// A new incoming transfer aborts the previous transfer. The leader has abandoned that transfer, and
// there may be memory or disk space for only one.
func TestNewTransferAbortsPreviousTransfer(t *testing.T) {
	for _, kind := range []string{"memory", "disk"} {
		t.Run(kind, func(t *testing.T) {
			dir := ""
			if kind == "disk" {
				dir = filepath.Join(t.TempDir(), "state")
			}
			to := newNode(t, dir)
			near, far := net.Pipe()
			defer near.Close()
			first := make(chan error, 1)
			go func() { first <- to.Receive(t.Context(), "leader", far) }()
			marker := storage.Marker{Index: 5, Term: 1}
			announcement, err := msgpack.Marshal(&head{Marker: marker, Size: 1 << 20})
			require.NoError(t, err)
			require.NoError(t, writeFrame(near, announcement))
			_, err = near.Write([]byte{0}) // once this byte is read, the import has started
			require.NoError(t, err)

			token := send(t, sender(t, 9), to)
			if states := to.states(t); kind == "disk" && len(states) != 2 {
				t.Errorf("there are %q, want the current state and the one just received", states)
			}
			select {
			case err := <-first:
				if err == nil {
					t.Error("the first transfer succeeded")
				}
			case <-time.After(5 * time.Minute):
				t.Error("the first transfer was not aborted")
				require.NoError(t, far.Close())
				<-first
			}
			require.NoError(t, to.restore(token))
			if got := to.applied(); got != 9 {
				t.Errorf("applied %d, want 9", got)
			}
		})
	}
}

// A received state that was never restored must not take disk space during the next transfer.
func TestNextTransferFirstRemovesAnUnusedState(t *testing.T) {
	from, to := sender(t, 9), newNode(t, filepath.Join(t.TempDir(), "state"))
	size := 0
	_, sent, received := transfer(t, from, to, func(c net.Conn) net.Conn { return counter{c, &size} })
	require.NoError(t, errors.Join(sent, received))
	if _, _, received = transfer(t, from, to, func(c net.Conn) net.Conn { return &corruptingConn{c, size - 1, false} }); received == nil {
		t.Fatal("a truncated transfer succeeds")
	}
	if states := to.states(t); len(states) != 1 {
		t.Errorf("there are %q, want only the current state", states)
	}
}
