package wire

import (
	"bytes"
	"errors"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Nodes and clients of the latest release send these bytes.
func TestGoldenProtocol(t *testing.T) {
	identity := Identity{Incarnation: Incarnation{0: 1, 15: 2}, Term: 3, Index: 1 << 40}
	greeting := Greeting{Start{1, 2}, 3, Progress{Incarnation{0: 4, 15: 5}, Start{6, 7}, 8, 9}}
	var preface, reply bytes.Buffer
	require.NoError(t, errors.Join(
		WritePreface(&preface, Preface{
			Kind:      KindRaft,
			ClusterID: testCluster,
			From:      "/ip4/127.0.0.1/tcp/1",
			To:        "/unix/tmp/skiff",
			Identity:  identity,
			Greeting:  greeting,
		}),
		WritePrefaceReply(&reply, PrefaceReply{
			Refused:   RefusedCluster,
			ClusterID: testCluster,
			Message:   "another cluster",
			Identity:  identity,
			Greeting:  greeting,
		}),
	))
	encodings := []golden.Encoding{{Name: "preface", Bytes: preface.Bytes()}, {Name: "preface reply", Bytes: reply.Bytes()}}
	for _, f := range []struct {
		name  string
		frame frame
	}{
		{"request", frame{typ: frameRequest, id: 0x0102, method: 7, payload: []byte("ab")}},
		{"reply", frame{typ: frameReply, id: 1, payload: []byte("ab")}},
		{"error", frame{typ: frameError, id: 1, payload: (&RemoteError{Code: 0x0304, Message: "no", Detail: []byte("why")}).encode()}},
		{"cancel", frame{typ: frameCancel, id: 1}},
		{"large request", frame{typ: frameAsk, id: 1, method: 7, payload: encodeSize(make([]byte, 0x01020304))}},
		{"permission to send it", frame{typ: frameGo, id: 1}},
		{"part of it", frame{typ: frameRequestPart, id: 1, payload: []byte("ab")}},
		{"large reply", frame{typ: frameLargeReply, id: 1, payload: encodeSize(make([]byte, 0x01020304))}},
		{"part of a reply", frame{typ: frameReplyPart, id: 1, payload: []byte("ab")}},
		{"alive", frame{typ: frameAlive}},
	} {
		encodings = append(encodings, golden.Encoding{Name: f.name, Bytes: appendFrame(nil, f.frame)})
	}
	golden.Compare(t, "testdata/protocol.golden", encodings)
}
