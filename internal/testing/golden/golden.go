// Package golden checks that encodings do not change. Stored Raft logs and state stores have these
// bytes, and so do the requests of the latest release.
//
// A golden file holds one encoding per line: its name, a colon, and the bytes in hexadecimal. Run
// the test with -golden.add to append missing names. Existing lines must never change: a new
// encoding needs a new format version or a feature level.
package golden

import (
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

var add = flag.Bool("golden.add", false, "add encodings that a golden file lacks to it")

// Encoding is an encoded value.
type Encoding struct {
	Name  string
	Bytes []byte
}

// Compare fails the test unless file contains exactly these encodings.
func Compare(t *testing.T, file string, encodings []Encoding) {
	t.Helper()
	CompareFunc(t, file, encodings, func(old, current []byte) error {
		if string(old) != string(current) {
			return fmt.Errorf("is encoded as\n%x, and was\n%x", current, old)
		}
		return nil
	})
}

// CompareFunc calls compatible with the recorded and the current encoding of each name. It fails
// the test if compatible returns an error, or if the set of names differs from the file's.
func CompareFunc(t *testing.T, file string, encodings []Encoding, compatible func(old, current []byte) error) {
	t.Helper()
	earlier := read(t, file)
	for _, e := range encodings {
		old, known := earlier[e.Name]
		delete(earlier, e.Name)
		if !known {
			addLine(t, file, e)
		} else if err := compatible(old, e.Bytes); err != nil {
			t.Errorf("%s: %s %v", file, e.Name, err)
		}
	}
	for name := range earlier {
		t.Errorf("%s: nothing encodes %s any more", file, name)
	}
}

func read(t *testing.T, file string) map[string][]byte {
	t.Helper()
	data, err := os.ReadFile(file)
	begins := *add && os.IsNotExist(err)
	if err != nil && !begins {
		t.Fatal(err)
	}
	encodings := map[string][]byte{}
	for line := range strings.Lines(string(data)) {
		name, digits, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		if encodings[name], err = hex.DecodeString(digits); err != nil {
			t.Fatalf("%s: %s: %v", file, name, err)
		}
	}
	return encodings
}

func addLine(t *testing.T, file string, e Encoding) {
	t.Helper()
	if !*add {
		t.Errorf("%s has no %s; run the test with -golden.add", file, e.Name)
		return
	}
	f, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644) //nolint:gosec // a source file
	if err == nil {
		_, err = fmt.Fprintf(f, "%s: %x\n", e.Name, e.Bytes)
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}
