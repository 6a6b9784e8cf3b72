package outbox

import (
	"bytes"
	"testing"
)

func FuzzDecodeEvent(f *testing.F) {
	f.Add(numberedKey(eventPrefix, 7), encodeEvent(1, []byte("key"), []byte("event")))
	f.Fuzz(func(t *testing.T, spoolKey, value []byte) {
		e, err := decodeEvent(spoolKey, value)
		if err != nil {
			return
		}
		again, err := decodeEvent(spoolKey, encodeEvent(e.time, e.key, e.event))
		if err != nil {
			t.Fatalf("the round trip of %+v fails: %v", e, err)
		}
		if again.time != e.time || !bytes.Equal(again.key, e.key) || !bytes.Equal(again.event, e.event) {
			t.Errorf("got %+v after a round trip, want %+v", again, e)
		}
	})
}
