// Package matrix runs each kind of read and write on each kind of handle. The plain handle is the
// model, so no operation has expectations of its own.
//
// A new operation gets a row in reads or writes, and a new option of a handle gets one in handles.
package matrix_test

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }
