package life_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// jsonRecords collects the lines of a JSON handler.
type jsonRecords struct {
	mu    sync.Mutex
	lines []string
}

func (r *jsonRecords) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, string(line))
	return len(line), nil
}

type traceKey struct{}

// tracingHandler adds the trace ID in a record's context, as OpenTelemetry's bridge does.
type tracingHandler struct{ slog.Handler }

func (h tracingHandler) Handle(ctx context.Context, r slog.Record) error {
	if id, ok := ctx.Value(traceKey{}).(string); ok {
		r.Add("trace", id)
	}
	return h.Handler.Handle(ctx, r)
}

func (h tracingHandler) WithAttrs(a []slog.Attr) slog.Handler {
	return tracingHandler{h.Handler.WithAttrs(a)}
}

// logOf returns all that three nodes log at the debug level during a scenario.
func logOf(t *testing.T, scenario func(*testing.T, *skifftest.Cluster)) []string {
	var records jsonRecords
	clustertest.Bubble(t, func(t *testing.T) {
		logger := slog.New(tracingHandler{slog.NewJSONHandler(&records, &slog.HandlerOptions{Level: slog.LevelDebug})})
		scenario(t, skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Logger = logger })))
	})
	return records.lines
}

// Parsers keep only the last value of a repeated key, or refuse the line.
func TestKeysOfLogRecordsAreUnique(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, line := range logOf(t, func(_ *testing.T, c *skifftest.Cluster) { c.Kill(c.WaitLeader()); c.Shake(5 * time.Second) }) {
		decoder := json.NewDecoder(strings.NewReader(line))
		_, _ = decoder.Token() // the opening brace
		for seen := map[json.Token]bool{}; decoder.More(); {
			key, err := decoder.Token()
			if err != nil || decoder.Decode(new(json.RawMessage)) != nil || seen[key] {
				t.Fatalf("the key %q is invalid or repeated: %s", key, line)
			}
			seen[key] = true
		}
	}
}

// A log index such as Elasticsearch refuses a record in which a key has another type than before.
func TestKeysOfLogRecordsKeepTheirType(t *testing.T) {
	t.Parallel()
	types := map[string]reflect.Type{}
	for _, line := range logOf(t, func(t *testing.T, c *skifftest.Cluster) {
		leader := c.WaitLeader()
		clustertest.MustPut(t, c.DB(leader), "k", "v")
		c.Partition([]int{leader}, []int{(leader + 1) % 3, (leader + 2) % 3})
		time.AfterFunc(3*time.Second, c.Heal)
		clustertest.MustPut(t, c.DB(leader), "k", "its first entry is replaced")
		c.Remove(c.Add())
	}) {
		var record map[string]any
		require.NoError(t, json.Unmarshal([]byte(line), &record))

		for key, value := range record {
			if value == nil {
				continue
			}
			if before, seen := types[key]; seen && before != reflect.TypeOf(value) {
				t.Errorf("the key %q was a %v before: %s", key, before, line)
			}
			types[key] = reflect.TypeOf(value)
		}
	}
}

func TestSlowRequestIsLoggedWithItsContext(t *testing.T) {
	t.Parallel()
	lines := logOf(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.DB(c.WaitLeader()).WithContext(context.WithValue(t.Context(), traceKey{}, "4bf92f35"))
		for i := range 3 {
			c.SlowDisk(i, 1200*time.Millisecond)
			defer c.HealDisk(i)
		}
		require.NoError(t, db.Put([]byte("k"), nil, nil))
	})
	for _, line := range lines {
		if strings.Contains(line, `"msg":"slow request"`) && strings.Contains(line, `"trace":"4bf92f35"`) {
			return
		}
	}
	t.Error("no record of a slow request has the trace ID")
}
