package data

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A dump is accepted as complete only if it is unchanged.
func FuzzDump(f *testing.F) {
	var dump bytes.Buffer
	w, err := newDumpWriter(&dump, "jsonl", dumpOrigin{Version: 7, Cluster: "c"})
	require.NoError(f, err)
	require.NoError(f, w.Close())
	f.Add(dump.Bytes())
	f.Add(bytes.Replace(dump.Bytes(), []byte("\n"), []byte("\n{\"key\":\"k\",\"value\":\"v\"}\n"), 1))
	f.Add([]byte(`{"skiff_dump":null}`))
	f.Add([]byte(`{"skiff_dump":{"format":1}}` + "\n" + `{"skiff_dump_end":null}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		accepted := 0
		d := newDumpLines(cli.NewLines("f", bytes.NewReader(data), 1000), func(dumpOrigin) error { accepted++; return nil })
		if err := d.verifyAll(); err == nil && d.isDump && (!d.complete || accepted != 1) {
			t.Errorf("%q: got no error, complete %t and %d headers, want an error or a complete dump with 1 header",
				data, d.complete, accepted)
		}
	})
}

// Resume files and hexadecimal keys are either decoded or rejected, without a panic.
func FuzzStates(f *testing.F) {
	state := resumeState{Input: "f", Size: 7, Format: "tsv", Cluster: "c", Line: 3}
	encoded, err := json.Marshal(state)
	require.NoError(f, err)
	f.Add(encoded)
	f.Add([]byte("00ff"))
	f.Fuzz(func(t *testing.T, data []byte) {
		file := filepath.Join(t.TempDir(), "state")
		require.NoError(t, os.WriteFile(file, data, 0o600))
		r, err := openResumeFile(file, state)
		if err == nil && (r.state.Line < 0 || r.state.Cluster != state.Cluster) {
			t.Errorf("%q resumes with %+v, want a line of at least 0 and the cluster %v", data, r.state, state.Cluster)
		}
		key, err := (&cli.KeyParser{Hex: true}).Parse(string(data))
		if err == nil && !strings.EqualFold(hex.EncodeToString(key), string(data)) {
			t.Errorf("%q: got %x, want an error or a value that encodes to the input", data, key)
		}
	})
}

// A plan is refused unless its checksum matches, and its values are within the file.
func FuzzDecodeUndoPlan(f *testing.F) {
	var file bytes.Buffer
	w, k := newPlanWriter(&file), &undoKey{Key: "k", Action: undoRestore}
	w.setValue(k, []byte("value"), true)
	require.NoError(f, w.finish(&undoPlan{Keys: []*undoKey{k}}))
	f.Add(file.Bytes()[:file.Len()-planFooterSize], k.Size)
	f.Fuzz(func(t *testing.T, content []byte, valuesSize int64) {
		for damage := range uint32(2) {
			footer := planFooter{ValuesSize: valuesSize, Checksum: crc32.ChecksumIEEE(content) + damage}
			file, _ := binary.Append(bytes.Clone(content), binary.BigEndian, footer)
			p, err := decodeUndoPlan(bytes.NewReader(file), int64(len(file)))
			if err == nil && (damage > 0 || slices.ContainsFunc(p.Keys, func(k *undoKey) bool { return k.Size > int64(len(file)) })) {
				t.Errorf("%x was accepted", file)
			}
		}
	})
}

// readTable returns the records of a CSV file, as "key=value", or its first error.
func readTable(table, quoting string) (rows []string, err error) {
	o := &loadOptions{format: cli.Choice{Value: "csv"}, quoting: cli.Choice{Value: quoting}, maxLine: 1000}
	lines := cli.NewLines("f", iotest.OneByteReader(strings.NewReader(table)), o.maxLine)
	in, err := newTextSource(newDumpLines(lines, nil), o, &versionCheck{disabled: true}, io.Discard)
	if err != nil {
		return nil, err
	}

	for {
		r, err := in.next()
		if err == io.EOF {
			return rows, nil
		}
		if err != nil {
			return nil, err
		}
		rows = append(rows, fmt.Sprintf("%q=%q", r.Key, r.Value))
	}
}

// Without a flag, a tab-separated file is literal if no cell begins with a quote. Any other file is
// read as a spreadsheet's, or refused.
func FuzzTabSeparatedRows(f *testing.F) {
	for _, rows := range []string{
		"a\t\"To be\nb\t12\"\n", "a\t{\"x\":\"\",\"y\":1}\nb\t1,\"\n", "\"a,\"\t\"x\"\"\ny\"\r\n", "\ufeff\"a\nb\"\t1",
	} {
		f.Add(rows)
	}
	quotedCell := regexp.MustCompile("(\n\ufeff?|\t)\"")

	f.Fuzz(func(t *testing.T, rows string) {
		table := "key\tvalue\n" + rows
		reading := quotingNone
		if quotedCell.MatchString(table) {
			reading = quotingSpreadsheet
		}

		got, err := readTable(table, quotingAuto)
		if reading == quotingSpreadsheet && isQuotingError(err) {
			return
		}
		if want, wantErr := readTable(table, reading); !slices.Equal(got, want) || (err == nil) != (wantErr == nil) {
			t.Errorf("%q: got %s, %v; want %s, %v, as with --quoting %s", rows, got, err, want, wantErr, reading)
		}
	})
}
