package skifftest_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// In a bubble, a minute of faults only takes as long as the work in it. No goroutine outlives the
// test, or synctest would panic.
func TestClusterInBubble(t *testing.T) {
	t.Parallel()
	shaken := 20 * time.Second
	if testmode.Deep() {
		shaken = time.Minute
	}

	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		begun := time.Now()

		written := map[string]bool{}
		done, stop := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(done)
			for n := 0; ; n++ {
				key := fmt.Sprint(n)
				err := c.Client().Put([]byte(key), nil, nil)
				if err == nil {
					written[key] = true
				} else if !errors.Is(err, skiff.ErrUnknownOutcome) && !errors.Is(err, skiff.ErrNotApplied) {
					t.Errorf("got %v, want ErrUnknownOutcome or ErrNotApplied", err)
				}
				select {
				case <-stop:
					return
				case <-time.After(10 * time.Millisecond): // without a pause, no time would pass
				}
			}
		}()

		c.Shake(shaken)
		close(stop)
		<-done

		if passed := time.Since(begun); passed < shaken {
			t.Errorf("%v have passed, want at least %v", passed, shaken)
		}
		for key := range written {
			if _, err := c.Client().Get([]byte(key), nil); err != nil {
				t.Errorf("%s was acknowledged: %v", key, err)
			}
		}
		if len(written) == 0 {
			t.Error("nothing was written")
		}
		t.Logf("%d writes", len(written))
	})
}
