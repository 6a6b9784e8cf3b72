// Package life tests a node's lifecycle, and the events, statistics and log lines that it reports.
package life_test

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }
