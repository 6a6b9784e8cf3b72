// Package repo_test checks the repository as a whole: the code blocks and links in the docs, doc
// comments, import layers, linked modules and NOTICE. All paths in these tests are relative to the
// repository's root.
package repo_test

import (
	"log"
	"os"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) {
	if err := os.Chdir("../../.."); err != nil {
		log.Fatal(err)
	}
	clustertest.Main(m)
}
