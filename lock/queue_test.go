package lock

import "testing"

func FuzzEntry(f *testing.F) {
	f.Add(entry{3, []byte("host-a")}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := decodeEntry(b)
		if err != nil {
			return
		}
		if again, err := decodeEntry(e.encode()); err != nil || again.permits != e.permits ||
			string(again.value) != string(e.value) {
			t.Errorf("got %v, %v after a round trip, want %v", again, err, e)
		}
	})
}
