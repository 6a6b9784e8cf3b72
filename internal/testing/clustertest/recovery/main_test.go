// Package recovery tests lost, damaged, full and rolled-back data directories.
package recovery_test

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }
