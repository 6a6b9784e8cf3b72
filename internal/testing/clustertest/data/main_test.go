// Package data tests the methods of DB: reads, writes, conditions and tokens.
package data_test

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }
