// Package lifeevents tests what each feature does after each event in the life of a cluster, such as a
// restore or a week of downtime. The table of outcomes is that of docs/lifecycle.md.
package lifeevents_test

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }
