package wire

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
)

func TestFrameRoundTrip(t *testing.T) {
	for _, want := range []frame{
		{typ: frameRequest, id: 1, method: 7, payload: []byte("question")},
		{typ: frameRequest, id: 2, payload: []byte{}},
		{typ: frameReply, id: 1<<64 - 1, payload: []byte("answer")},
		{typ: frameReply, id: 3, payload: bytes.Repeat([]byte("0123456789"), 1000)},
		{typ: frameAsk, id: 6, method: 7, payload: encodeSize(make([]byte, maxPayload+1))},
		{typ: frameGo, id: 6, payload: []byte{}},
		{typ: frameRequestPart, id: 6, payload: []byte("que")},
		{typ: frameLargeReply, id: 7, payload: encodeSize(nil)},
		{typ: frameReplyPart, id: 7, payload: []byte("ans")},
		{typ: frameAlive, payload: []byte{}},
		{typ: frameError, id: 4, payload: (&RemoteError{Code: 9, Message: "no"}).encode()},
		{typ: frameCancel, id: 5, payload: []byte{}},
	} {
		buf := appendFrame(nil, want)
		got, err := readFrame(bufio.NewReader(bytes.NewReader(buf)), want.size())
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("type %d: got %v, %v", want.typ, got, err)
		}
	}
}

// badFrames are invalid frame prefixes, given a limit of 1 KiB.
var badFrames = []struct{ name, in string }{
	{"too short", "\x00\x00\x00\x08" + "\x02" + "\x00\x00\x00\x00\x00\x00\x00"},
	{"no length", "\x00\x00\x00\x00"},
	{"too long", "\x00\x00\x04\x01"},
	{"longest", "\xff\xff\xff\xff"},
	{"unknown type", "\x00\x00\x00\x09" + "\x0b" + "\x00\x00\x00\x00\x00\x00\x00\x01"},
	{"zero type", "\x00\x00\x00\x09" + "\x00" + "\x00\x00\x00\x00\x00\x00\x00\x01"},
	{"request without method", "\x00\x00\x00\x09" + "\x01" + "\x00\x00\x00\x00\x00\x00\x00\x01"},
	{"no size", "\x00\x00\x00\x0a" + "\x05" + "\x00\x00\x00\x00\x00\x00\x00\x01" + "\x07"},
	{"empty part", "\x00\x00\x00\x09" + "\x08" + "\x00\x00\x00\x00\x00\x00\x00\x01"},
	{"cancel with payload", "\x00\x00\x00\x0a" + "\x04" + "\x00\x00\x00\x00\x00\x00\x00\x01" + "x"},
}

func TestReadFrameRefusesBadFrames(t *testing.T) {
	for _, tc := range badFrames {
		t.Run(tc.name, func(t *testing.T) {
			f, err := readFrame(bufio.NewReader(strings.NewReader(tc.in)), 1<<10)
			if _, ok := errors.AsType[*ProtocolError](err); !ok {
				t.Errorf("readFrame = %v, %v, want a ProtocolError", f, err)
			}
		})
	}
}

// The stream may end cleanly only between two frames.
func TestReadFrameTruncated(t *testing.T) {
	whole := appendFrame(nil, frame{typ: frameRequest, id: 1, payload: []byte("payload")})
	for n := range whole {
		want := io.ErrUnexpectedEOF
		if n == 0 {
			want = io.EOF
		}
		if _, err := readFrame(bufio.NewReader(bytes.NewReader(whole[:n])), 1<<10); err != want {
			t.Errorf("after %d bytes: %v, want %v", n, err, want)
		}
	}
}

func TestRemoteErrorToSend(t *testing.T) {
	full := &RemoteError{Code: 3, Message: "message", Detail: []byte("detail")}
	for _, tc := range []struct {
		name string
		err  error
		size int
		want *RemoteError
	}{
		{"any error", io.EOF, 100, &RemoteError{Message: "EOF"}},
		{"chosen", full, 100, full},
		{"wrapped", fmt.Errorf("context: %w", full), 100, full},
		{"just fits", full, 19, full},
		{"without detail", full, 18, &RemoteError{Code: 3, Message: "message"}},
		{"cut", full, 10, &RemoteError{Code: 3, Message: "mess"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			payload := remoteError(tc.err, tc.size).encode()
			if len(payload) > tc.size {
				t.Errorf("%d bytes, want at most %d", len(payload), tc.size)
			}
			got, err := decodeRemoteError(payload)
			if err != nil || !reflect.DeepEqual(got, tc.want) {
				t.Errorf("got %+v, %v; want %+v", got, err, tc.want)
			}
		})
	}
}

func TestDecodeRemoteErrorRefuses(t *testing.T) {
	for _, in := range []string{"", "\x00\x01\x00\x00\x00", "\x00\x01\x00\x00\x00\x02x", "\x00\x01\xff\xff\xff\xff"} {
		if e, err := decodeRemoteError([]byte(in)); err == nil {
			t.Errorf("decodeRemoteError(%x) = %+v, want an error", in, e)
		}
	}
}

func FuzzRemoteError(f *testing.F) {
	f.Add((&RemoteError{Code: 1, Message: "m", Detail: []byte("d")}).encode())
	f.Fuzz(func(t *testing.T, in []byte) {
		e, err := decodeRemoteError(bytes.Clone(in))
		if err != nil {
			return
		}
		if out := e.encode(); !bytes.Equal(out, in) {
			t.Errorf("read %x, wrote %x", in, out)
		}
	})
}

// FuzzFrames feeds arbitrary bytes to the frame reader, which must accept exactly the output of
// appendFrame, and to a Conn, which must shut down cleanly.
func FuzzFrames(f *testing.F) {
	request := appendFrame(nil, frame{typ: frameRequest, id: 1, method: 2, payload: []byte("payload")})
	f.Add(request)
	f.Add(slices.Concat(request, request))
	f.Add(slices.Concat(request, appendFrame(nil, frame{typ: frameCancel, id: 1})))
	f.Add(appendFrame(nil, frame{typ: frameError, id: 1, payload: []byte("\x00\x01\x00\x00\x00\x02no")}))
	f.Add(appendFrame(nil, frame{typ: frameReply, id: 1, payload: []byte("reply")}))
	for _, bad := range badFrames {
		f.Add([]byte(bad.in))
	}

	size := encodeSize(make([]byte, maxPayload+1))
	part := []byte("part")
	f.Add(slices.Concat(
		appendFrame(nil, frame{typ: frameAsk, id: 1, payload: size}),
		appendFrame(nil, frame{typ: frameRequestPart, id: 1, payload: part}),
	))
	f.Add(slices.Concat(
		appendFrame(nil, frame{typ: frameLargeReply, id: 1, payload: size}),
		appendFrame(nil, frame{typ: frameReplyPart, id: 1, payload: part}),
	))
	f.Add(slices.Concat(appendFrame(nil, frame{typ: frameGo, id: 1}), appendFrame(nil, frame{typ: frameAlive})))

	f.Fuzz(func(t *testing.T, in []byte) {
		const limit = 1 << 10
		var out []byte
		for r := bufio.NewReader(bytes.NewReader(in)); ; {
			f, err := readFrame(r, limit)
			if err != nil {
				break
			}
			if f.size() > limit {
				t.Errorf("a frame of %d bytes, want at most %d", f.size(), limit)
			}
			out = appendFrame(out, f)
		}
		if !bytes.HasPrefix(in, out) {
			t.Errorf("read %x, wrote %x", in, out)
		}

		local, peer := net.Pipe()
		memory := new(counted)
		c := NewConn(local, Config{Handler: echo, MaxServing: 2, Budget: memory})
		var wg sync.WaitGroup
		wg.Go(func() { io.Copy(io.Discard, peer) })
		wg.Go(func() { c.Call(context.Background(), 1, nil) }) // the input may contain a reply to this call
		peer.Write(in)                                         // fails once c rejects the input
		peer.Close()
		<-c.Done()
		c.Close()
		wg.Wait()
		if c.Err() == nil {
			t.Error("the connection ended without an error")
		}
		if n := memory.Load(); n != 0 {
			t.Errorf("%d bytes are held after the end, want 0", n)
		}
	})
}

// readFrame reads one frame, whose length must not exceed limit. The error is io.EOF at
// the end of the stream and a *ProtocolError if the bytes are no frame. The payload is
// never nil and belongs to the caller.
func readFrame(r *bufio.Reader, limit int) (frame, error) {
	f, n, err := readHeader(r, limit)
	if err != nil {
		return frame{}, err
	}
	f.payload = make([]byte, n)
	_, err = io.ReadFull(r, f.payload)
	return f, unexpectedEOF(err)
}
