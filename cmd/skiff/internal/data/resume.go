package data

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/textfile"
)

// saveInterval is the minimum time between two saves of the state file while a load advances.
const saveInterval = 250 * time.Millisecond

// resumeState is the content of a --resume file. It identifies the input and the cluster, and holds
// the line up to which all records are acknowledged.
type resumeState struct {
	Input   string `json:"input"`
	Size    int64  `json:"size"` // -1: unknown
	Format  string `json:"format"`
	Cluster string `json:"cluster"`
	Line    int64  `json:"line"`
}

// resumeChecksum follows the resumeState on a line of its own. A stored file may lack that line.
type resumeChecksum struct {
	CRC uint32 `json:"crc"` // of the input up to resumeState.Line; 0: unknown
}

// resumeFile stores a resumeState on disk. With an empty path it stores nothing.
type resumeFile struct {
	path     string
	state    resumeState
	checksum resumeChecksum
	saved    time.Time // time of the last save
}

// openResumeFile reads the state file, if it exists, and checks that it belongs to the load that
// want describes.
func openResumeFile(path string, want resumeState) (*resumeFile, error) {
	r := &resumeFile{path: path, state: want}
	if path == "" {
		return r, nil
	}

	data, err := textfile.ReadRaw(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, r.save()
	}
	if err != nil {
		return nil, err
	}

	var found resumeState
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(&found); err != nil || found.Line < 0 {
		return nil, fmt.Errorf("%s is not the state file of a load", path)
	}

	want.Line = found.Line // all other fields must match
	if found != want {
		return nil, cli.Usagef("%s belongs to another load: it is of %s, %d bytes, %s, into cluster %s; remove it to start over",
			path, found.Input, found.Size, found.Format, found.Cluster)
	}
	r.state = found
	_ = d.Decode(&r.checksum) // the line is optional
	return r, nil
}

// advance records that all lines up to line are acknowledged. It saves the file at most once per
// saveInterval.
func (r *resumeFile) advance(line int64, crc uint32) error {
	r.state.Line, r.checksum.CRC = line, crc
	if time.Since(r.saved) < saveInterval {
		return nil
	}
	return r.save()
}

// save writes the state to disk.
func (r *resumeFile) save() error {
	if r.path == "" {
		return nil
	}

	f, err := cli.CreateOutput(r.path)
	if err != nil {
		return err
	}
	lines := json.NewEncoder(f)
	if err := errors.Join(lines.Encode(r.state), lines.Encode(r.checksum)); err != nil {
		f.Discard()
		return err
	}

	r.saved = time.Now()
	return f.Commit()
}
