// Package consensus tests elections, leader leases, and Raft's safety guarantees. The tests access
// node internals.
package consensus_test

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }
