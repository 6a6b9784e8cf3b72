package aging_test

import (
	"testing"

	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) {
	fsync.SkipInTests() // these tests write thousands of small tables, and never cut the power
	clustertest.Main(m)
}
