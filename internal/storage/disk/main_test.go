package disk

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestMain(m *testing.M) {
	testmode.Quick()
	m.Run()
}
