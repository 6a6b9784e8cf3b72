package web_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

func incrementHandler(db *skiff.DB) http.Handler {
	counters := table.New[string, int](db, "counters/")
	requests := table.New[string, int](db.WithTTL(time.Hour), "requests/")

	return web.Func(5*time.Second, func(w http.ResponseWriter, r *http.Request) error {
		name, id := r.PathValue("name"), r.Header.Get("Idempotency-Key")
		if len(name) > 64 || id == "" || len(id) > 64 {
			http.Error(w, "want a name and an Idempotency-Key of up to 64 bytes", http.StatusBadRequest)
			return nil
		}

		var count int
		err := db.Update(r.Context(), func(tx *skiff.Tx) (err error) {
			count, err = requests.WithTx(tx).Get(id)
			if !errors.Is(err, skiff.ErrNotFound) {
				return err // nil if the request has been applied before
			}

			count, err = counters.WithTx(tx).Get(name)
			if err != nil && !errors.Is(err, skiff.ErrNotFound) {
				return err
			}
			count++
			return errors.Join(counters.WithTx(tx).Put(name, count), requests.WithTx(tx).Put(id, count))
		})
		if err != nil {
			return err
		}
		fmt.Fprintln(w, count)
		return nil
	})
}

func TestManualHasIncrementHandler(t *testing.T) {
	source, err := os.ReadFile("increment_test.go")
	require.NoError(t, err)
	page, err := os.ReadFile("../docs/embedding.md")
	require.NoError(t, err)

	handler := regexp.MustCompile(`(?sm)^func incrementHandler.*?^}\n`).Find(source)
	if !strings.Contains(string(page), "```go\n"+string(handler)+"```") {
		t.Errorf("docs/embedding.md lacks the code that this file tests:\n%s", handler)
	}
}

// A client repeats its request at another node after a 504, while the first commit is in flight.
func TestRepeatedIncrementCountsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		followers := []int{(leader + 1) % 3, (leader + 2) % 3}
		wantCount := func(want int) {
			t.Helper()
			got, err := table.New[string, int](c.DB(leader), "counters/").Get(t.Context(), "visits")
			if got != want || err != nil && !errors.Is(err, skiff.ErrNotFound) {
				t.Fatalf("the count is %d (%v), want %d", got, err, want)
			}
		}

		// An earlier request gets the lease for the TTL. Otherwise the next would get 503 there.
		for i := range 3 {
			wantIncrement(t, c.DB(i), "other", fmt.Sprint("earlier ", i), fmt.Sprint("200 ", i+1))
		}

		for _, i := range followers {
			c.SlowDisk(i, 6*time.Second) // longer than the handler's timeout
		}
		wantIncrement(t, c.DB(leader), "visits", "a", "504 ")
		wantCount(0)
		for _, i := range followers {
			c.HealDisk(i) // the syncs that have begun still take their time
		}

		wantIncrement(t, c.DB(followers[0]), "visits", "a", "200 1")
		wantCount(1)

		wantIncrement(t, c.DB(leader), "visits", "b", "200 2")
		wantIncrement(t, c.DB(leader), "visits", "a", "200 1")
		wantIncrement(t, c.DB(leader), "visits", "", "400 ")
		wantCount(2)
	})
}

// wantIncrement sends a request to incrementHandler. want is the status and the start of the body.
func wantIncrement(t *testing.T, db *skiff.DB, name, id, want string) {
	t.Helper()
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
	r.SetPathValue("name", name)
	r.Header.Set("Idempotency-Key", id)

	incrementHandler(db).ServeHTTP(w, r)

	if got := fmt.Sprint(w.Code, " ", w.Body); !strings.HasPrefix(got, want) {
		t.Fatalf("request %q: got %q, want %q", id, got, want)
	}
}
