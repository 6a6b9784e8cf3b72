package wire

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
)

// Requests that arrive in one read are served as a batch. Requests that the BatchHandler skips go
// to Handler, unless their caller has canceled them.
func TestRequestsServedAsBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const get = 7
		memory := &counted{}
		gone := make(chan struct{})
		c, peer := connAndPeer(t, Config{
			Budget: memory,
			Handler: func(_ context.Context, method byte, payload []byte) ([]byte, error) {
				return fmt.Appendf(nil, "alone %s", payload), nil
			},
			BatchMethod: get,
			Batch: func(_ context.Context, requests [][]byte, answer func(int, []byte, error)) {
				<-gone
				for i, payload := range requests {
					switch text := string(payload); {
					case text == "fail":
						answer(i, nil, errors.New("failed"))
					case strings.HasPrefix(text, "quick"):
						answer(i, fmt.Appendf(nil, "%s of %d", payload, len(requests)), nil)
					}
				}
			},
		})

		var sent []byte
		for i, payload := range []string{"quick", "slow", "fail", "given up"} {
			sent = appendFrame(sent, frame{typ: frameRequest, id: uint64(i), method: get, payload: []byte(payload)})
		}
		if _, err := peer.nc.Write(sent); err != nil {
			t.Fatal(err)
		}
		peer.send(frame{typ: frameCancel, id: 3})
		synctest.Wait()
		close(gone)

		got := map[uint64]string{}
		for range 3 {
			f := peer.receive()
			got[f.id] = string(f.payload)
		}
		if got[0] != "quick of 4" || got[1] != "alone slow" || !strings.Contains(got[2], "failed") {
			t.Errorf("the answers are %v, want \"quick of 4\", \"alone slow\" and a failure", got)
		}

		peer.send(frame{typ: frameRequest, id: 3, method: get, payload: []byte("quick")}) // a batch of one
		if f := peer.receive(); string(f.payload) != "quick of 1" {
			t.Errorf("a single request is answered with %q, want \"quick of 1\"", f.payload)
		}

		synctest.Wait()
		if memory.Load() != 0 || len(c.slots) != 0 {
			t.Errorf("requests keep %d bytes and %d slots, want none", memory.Load(), len(c.slots))
		}
	})
}

// The reader flushes its batch before it waits for the rest of an incomplete request.
func TestRequestBeforeAnUnfinishedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, peer := connAndPeer(t, Config{
			Handler:     echo,
			BatchMethod: 7,
			Batch:       func(context.Context, [][]byte, func(int, []byte, error)) {},
		})
		whole := appendFrame(nil, frame{typ: frameRequest, id: 1, method: 7, payload: []byte("first")})
		if _, err := peer.nc.Write(append(whole, whole[:len(whole)-1]...)); err != nil {
			t.Fatal(err)
		}
		if f := peer.receive(); string(f.payload) != "first" {
			t.Errorf("answered with %q, want first", f.payload)
		}
	})
}
