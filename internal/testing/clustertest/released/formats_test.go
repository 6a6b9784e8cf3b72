package released_test

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/raftlog/walfile"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var repository = golden.Path(".")

var (
	// An example names a file, optionally a member of that archive, and then shows text or a table.
	example    = regexp.MustCompile("(?s)From `([^`]+)`(?:, `([^`]+)`)?:\n\n(?:```text\n(.*?)```|((?:\\|[^\n]*\n)+))")
	exampleRow = regexp.MustCompile("(?m)^\\| `([0-9a-f]+)` \\| `(\\w+)` \\| (.*?) ?\\|")
	kindRow    = regexp.MustCompile("(?m)^\\| (\\d+) \\| `([a-z ]+)` \\|")
)

func formatsPage(t *testing.T) string { return read(t, "docs/internals/formats.md") }

// Each example in docs/internals/formats.md occurs in the file that it names, and each table row
// decodes to the stated type and value.
func TestFormats(t *testing.T) {
	t.Parallel()
	page := formatsPage(t)
	examples := example.FindAllStringSubmatch(page, -1)
	if want := strings.Count(page, "From `"); len(examples) != want || want == 0 {
		t.Errorf("%d of %d examples have text or a table, want all, and at least one", len(examples), want)
	}

	for _, e := range examples {
		file, member, content, table := e[1], e[2], e[3], e[4]
		for _, row := range exampleRow.FindAllStringSubmatch(table, -1) {
			b, err := hex.DecodeString(row[1])
			require.NoError(t, err)
			if got := decodeAs(row[2], b, content); got != strings.Trim(row[3], "`") {
				t.Errorf("the row %s decodes to %q, want %q", row[0], got, strings.Trim(row[3], "`"))
			}
			content += string(b)
		}

		if !strings.Contains(contentOf(t, file, member), content) {
			t.Errorf("%s %s does not have %q", file, member, content)
		}
		if strings.HasPrefix(content, "\x01\x00\x00\x00") { // a frame with an entry
			checkEntry(t, table, []byte(content))
		}
	}
}

// decodeAs decodes b as the type kind, and formats it as the page does. above holds the bytes of
// the preceding rows, for checksums.
func decodeAs(kind string, b []byte, above string) string {
	sum := crc32.Checksum([]byte(above), crc32.MakeTable(crc32.Castagnoli))
	switch kind {
	case fmt.Sprint("u", 8*len(b)):
		return new(big.Int).SetBytes(b).String()
	case fmt.Sprint("u", 8*len(b), "le"):
		b = bytes.Clone(b)
		slices.Reverse(b)
		return new(big.Int).SetBytes(b).String()
	case "uvarint":
		if n, size := binary.Uvarint(b); size == len(b) {
			return fmt.Sprint(n)
		}
	case "crc":
		if binary.BigEndian.Uint32(b) == sum {
			return ""
		}
	case "commit":
		if binary.LittleEndian.Uint64(b) == uint64(sum)<<32|3 {
			return ""
		}
	case "array", "msgpack":
		return decodeMsgpack(kind, b)
	case "text":
		return quoted(b)
	case "hex":
		return ""
	}
	return "something else"
}

func decodeMsgpack(kind string, b []byte) string {
	in := bytes.NewReader(b)
	d := msgpack.NewDecoder(in)
	decode := d.DecodeInterface
	if kind == "array" {
		decode = func() (any, error) { return d.DecodeArrayLen() }
	}
	value, err := decode()
	if err != nil || in.Len() > 0 {
		return fmt.Sprintf("something else, with %d more bytes, %v", in.Len(), err)
	}
	if text, ok := value.([]byte); !ok {
		return fmt.Sprint(value)
	} else if len(text) != len(command.Proof{}) {
		return quoted(text)
	}
	return "" // random bytes
}

func quoted(b []byte) string { return strings.Trim(strconv.Quote(string(b)), `"`) }

// checkEntry checks that the table labels each number of a frame with the field that the decoder
// reads there.
func checkEntry(t *testing.T, table string, frame []byte) {
	t.Helper()
	var entry raft.Log
	require.NoError(t, walfile.DecodeEntry(frame[8:8+binary.LittleEndian.Uint32(frame[4:])], &entry))
	c, err := command.Decode(entry.Data)
	require.NoError(t, err)
	stamp, err := command.DecodeStamp(entry.Extensions)
	require.NoError(t, err)

	for name, value := range map[string]any{
		"log index":                         entry.Index,
		"term":                              entry.Term,
		"kind: write":                       c.Kind,
		"session":                           c.Session,
		"number of the first write":         c.Seq,
		"lowest number":                     c.Low,
		"time, by the clock of the cluster": stamp.Time,
		"when the leader has appended":      entry.AppendedAt.Unix() - (time.Time{}).Unix(),
	} {
		if row := fmt.Sprintf(" | %d | %s", value, name); !strings.Contains(table, row) {
			t.Errorf("there is no row with%s", row)
		}
	}
}

// The page lists each kind of command with its number, each system key and each golden file.
func TestFormatsAreComplete(t *testing.T) {
	t.Parallel()
	page := formatsPage(t)

	t.Run("kinds of commands", func(t *testing.T) {
		// The golden file has each command in hex, after its name. The first two bytes are the
		// version and the kind.
		commands := "\n" + read(t, "internal/statemachine/command/testdata/format.golden")
		rows := kindRow.FindAllStringSubmatch(page, -1)

		for _, row := range rows {
			kind, _ := strconv.Atoi(row[1])
			name := row[2]
			if want := fmt.Sprintf("%s: %02x%02x", name, command.Version, kind); !strings.Contains(commands, "\n"+want) {
				t.Errorf("the page gives %q the kind %d, but no line of format.golden begins with %q", name, kind, want)
			}
		}

		// Kinds are numbered from 1, so the latest kind is also their count.
		if want := int(command.SupportedLevels.Latest().Kind); len(rows) != want {
			t.Errorf("the page lists %d kinds of commands, want %d", len(rows), want)
		}
	})

	t.Run("system keys", func(t *testing.T) {
		released := read(t, "internal/storage/testdata/released.txt")
		systemKey := regexp.MustCompile(`x00(\w+/?)`)

		for _, match := range systemKey.FindAllStringSubmatch(released, -1) {
			if key := match[1]; !strings.Contains(page, "\n| `"+key+"` ") {
				t.Errorf("the page has no row for the system key %s", key)
			}
		}
	})

	t.Run("golden files", func(t *testing.T) {
		require.NoError(t, fs.WalkDir(os.DirFS(repository), ".", func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, ".golden") && !strings.Contains(page, "`"+path+"`") {
				t.Errorf("the page does not name the golden file %s", path)
			}
			return err
		}))
	})
}

// read returns the content of a file in the repository.
func read(t *testing.T, file string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(repository, filepath.FromSlash(file)))
	require.NoError(t, err)
	return string(content)
}

// contentOf returns the unpacked content of a file in the repository, or of a member of an archive.
func contentOf(t *testing.T, file, member string) string {
	t.Helper()
	if member != "" {
		dir := t.TempDir()
		extract(t, filepath.Join(repository, file), dir)
		content, err := os.ReadFile(filepath.Join(dir, filepath.FromSlash(member)))
		require.NoError(t, err)
		return string(content)
	}
	content := read(t, file)
	if !strings.HasSuffix(file, ".gz") {
		return content
	}
	z, err := gzip.NewReader(strings.NewReader(content))
	require.NoError(t, err)
	unpacked, err := io.ReadAll(z)
	require.NoError(t, err)
	return string(unpacked)
}
