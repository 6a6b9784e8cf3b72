package secure

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestReadPEMLineEnds(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ca.pem")
	encoded := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("content")}))
	for _, end := range []string{"\n", "\r\n", "\r"} {
		require.NoError(t, os.WriteFile(file, []byte(strings.ReplaceAll(encoded, "\n", end)), 0o600))
		content, err := ReadPEM(file)
		if block, _ := pem.Decode(content); err != nil || block == nil || string(block.Bytes) != "content" {
			t.Errorf("line end %q: %v, %v; want a block with \"content\"", end, block, err)
		}
	}
}
