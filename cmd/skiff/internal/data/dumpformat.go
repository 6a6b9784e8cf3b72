package data

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// dumpFormat is the version of the dump format. A dump consists of a header line, the records, and
// a trailer line. Header and trailer are JSON, whatever the format of the records. The header holds
// the cluster's version at the time of the dump, and the trailer marks the dump as complete. No
// record can be mistaken for either: a jsonl record starts with "key" or "value", and a tsv record
// contains a tab.
const dumpFormat = 1

// dumpHeader is the first line of a dump.
type dumpHeader struct {
	Dump *dumpOrigin `json:"skiff_dump"`
}

// dumpOrigin identifies the cluster and version that a dump was taken from.
type dumpOrigin struct {
	Format  int    `json:"format"`
	Version uint64 `json:"version"` // upper bound for the versions of all records
	Cluster string `json:"cluster"`

	// Expiries means that the source knew which of its keys expire. 0.19.0 and earlier did not.
	Expiries bool `json:"expiries,omitempty"`
}

// dumpTrailer is the last line of a dump.
type dumpTrailer struct {
	End *dumpEnd `json:"skiff_dump_end"`
}

// dumpEnd holds the record count and checksum that verify a dump.
type dumpEnd struct {
	Records int    `json:"records"`
	SHA256  string `json:"sha256"` // of all lines before the trailer, including newlines
}

var (
	headerPrefix  = []byte(`{"skiff_dump":`)
	trailerPrefix = []byte(`{"skiff_dump_end":`)
)

// isHeaderOrTrailer reports whether line is the header or trailer that starts with prefix. A line
// with a tab is a TSV record whose key happens to start the same way.
func isHeaderOrTrailer(line, prefix []byte) bool {
	return bytes.HasPrefix(line, prefix) && !bytes.ContainsRune(line, '\t')
}

// dumpLines reads the lines of an input, and verifies the input if it is a dump. It returns the
// header and trailer as empty lines. It fails if the trailer is missing, or does not match the
// records.
type dumpLines struct {
	*cli.Lines
	checkOrigin func(dumpOrigin) error // called with the header of a dump

	isDump   bool // the header has been read
	complete bool // the trailer has been read and verified
	records  int  // records read so far
	sum      hash.Hash

	// crc covers the lines that Next has returned, and identifies them for --resume. It omits the
	// header of a dump, which differs between two dumps of the same records.
	crc uint32
}

func newDumpLines(in *cli.Lines, checkOrigin func(dumpOrigin) error) *dumpLines {
	return &dumpLines{Lines: in, checkOrigin: checkOrigin, sum: sha256.New()}
}

// Next returns the next line, or io.EOF. If the input is a dump, it returns the header and trailer
// as empty lines, and verifies the record count and checksum in the trailer.
//
// Test for the end with ==. An error of checkOrigin can wrap the io.EOF of a closed connection.
func (d *dumpLines) Next() ([]byte, error) {
	// On Windows, Python's csv module ends a row with CR CR LF, unless the file has newline="". Each
	// format has a way to quote or escape a CR that belongs to a key or a value.
	line, err := d.Lines.Next()
	line = bytes.TrimRight(line, "\r")

	switch {
	case errors.Is(err, io.EOF) && d.Number == 0:
		return nil, fmt.Errorf("%s is empty: the dump that should be there has failed", d.Name)
	case errors.Is(err, io.EOF) && d.isDump && !d.complete:
		return nil, fmt.Errorf("%s is truncated: the dump's last line is missing after %d records", d.Name, d.records)
	case err != nil:
		return nil, err
	case d.Number == 1 && isHeaderOrTrailer(line, headerPrefix):
		return nil, d.readHeader(line)
	case !d.isDump, d.complete && len(line) == 0: // nothing to verify
		d.addToCRC(line)
		return line, nil
	case d.complete:
		return nil, d.Fail(errors.New("unexpected data after the end of the dump"))
	case isHeaderOrTrailer(line, trailerPrefix):
		return nil, d.readTrailer(line)
	case !d.Terminated:
		return nil, d.Fail(errors.New("the dump is truncated within this line"))
	}

	d.addToChecksum(line)
	d.addToCRC(line)
	d.records++
	return line, nil
}

func (d *dumpLines) addToCRC(line []byte) {
	d.crc = crc32.Update(d.crc, crc32.IEEETable, line)
	d.crc = crc32.Update(d.crc, crc32.IEEETable, []byte{'\n'})
}

func (d *dumpLines) addToChecksum(line []byte) {
	d.sum.Write(line) // neither Write can fail
	d.sum.Write([]byte{'\n'})
}

// readHeader parses the first line of a dump, and passes its origin to checkOrigin.
func (d *dumpLines) readHeader(line []byte) error {
	var header dumpHeader
	if err := json.Unmarshal(line, &header); err != nil || header.Dump == nil {
		return d.Fail(errors.New("not the first line of a dump"))
	}
	if header.Dump.Format != dumpFormat {
		return d.Fail(fmt.Errorf("a dump of format %d, which a later version of Skiff has made; this one reads format %d",
			header.Dump.Format, dumpFormat))
	}

	d.isDump = true
	d.addToChecksum(line)
	return d.checkOrigin(*header.Dump)
}

// readTrailer parses the last line of a dump, and compares its record count and checksum with the
// lines that were read.
func (d *dumpLines) readTrailer(line []byte) error {
	var trailer dumpTrailer
	if err := json.Unmarshal(line, &trailer); err != nil || trailer.End == nil {
		return d.Fail(errors.New("not the last line of a dump"))
	}
	if found := (dumpEnd{d.records, hex.EncodeToString(d.sum.Sum(nil))}); *trailer.End != found {
		return d.Fail(fmt.Errorf("the dump was changed since it was made: it had %d records with checksum %s, and has %d with %s; "+
			"without its first and last line it is loaded as it is",
			trailer.End.Records, trailer.End.SHA256, found.Records, found.SHA256))
	}

	d.complete = true
	return nil
}

// verifyAll reads and verifies the rest of a dump. It stops after the first line if the input is not
// a dump.
func (d *dumpLines) verifyAll() error {
	for {
		_, err := d.Next()
		switch {
		case err == io.EOF, err == nil && !d.isDump:
			return nil
		case err != nil:
			return err
		}
	}
}

// dumpWriter writes a dump.
type dumpWriter struct {
	*cli.RecordWriter
	to  io.Writer // the output, bypassing sum
	sum hash.Hash
}

// newDumpWriter writes the header to w, and returns a writer for the records.
func newDumpWriter(w io.Writer, format string, origin dumpOrigin) (*dumpWriter, error) {
	d := &dumpWriter{to: w, sum: sha256.New()}
	origin.Format = dumpFormat
	text := io.MultiWriter(w, d.sum)
	d.RecordWriter = cli.NewRecordWriter(text, format)
	return d, json.NewEncoder(text).Encode(dumpHeader{&origin})
}

// Close writes the trailer, which marks the dump as complete.
func (d *dumpWriter) Close() error {
	if err := d.RecordWriter.Close(); err != nil {
		return err
	}
	return json.NewEncoder(d.to).Encode(dumpTrailer{&dumpEnd{d.Written, hex.EncodeToString(d.sum.Sum(nil))}})
}
