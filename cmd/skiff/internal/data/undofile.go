package data

import (
	"bufio"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"os"
	"reflect"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// A plan's file has the earlier values, the undoPlan in gob, and a planFooter in big-endian.
type planFooter struct {
	ValuesSize int64
	Checksum   uint32 // CRC-32 of all that precedes the footer
	Handled    uint32 // how many of the first keys need no further write; updated in place
}

const planFooterSize, handledSize = 16, 4

// planWriter writes a plan's file. finish returns the first error.
type planWriter struct {
	out        *bufio.Writer
	sum        hash.Hash32
	valuesSize int64
}

func newPlanWriter(w io.Writer) *planWriter {
	sum := crc32.NewIEEE()
	return &planWriter{out: bufio.NewWriter(io.MultiWriter(w, sum)), sum: sum}
}

// setValue appends the earlier value of a key.
func (w *planWriter) setValue(k *undoKey, value []byte, exists bool) {
	k.Digest, k.Offset, k.Size = digestOf(value, exists), w.valuesSize, int64(len(value))
	w.valuesSize += k.Size
	_, _ = w.out.Write(value)
}

func (w *planWriter) finish(p *undoPlan) error {
	if err := errors.Join(gob.NewEncoder(w.out).Encode(p), w.out.Flush()); err != nil {
		return fmt.Errorf("cannot save the plan: %w; name another file with --plan", err)
	}
	return errors.Join(
		binary.Write(w.out, binary.BigEndian, planFooter{ValuesSize: w.valuesSize, Checksum: w.sum.Sum32()}),
		w.out.Flush(),
	)
}

// recordHandled notes that the first keys of a plan need no further write. That matters only once the
// history is gone: a key that was restored, and then deleted on purpose, looks as the mistake left it.
func recordHandled(file *os.File, keys int) error {
	if _, err := file.Seek(-handledSize, io.SeekEnd); err != nil {
		return err
	}
	return binary.Write(file, binary.BigEndian, uint32(keys))
}

// loadUndoPlan reads the plan of an interrupted undo.
func loadUndoPlan(path string, scope undoScope) (*undoPlan, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // nothing was written

	size, _ := file.Seek(0, io.SeekEnd) // a size of 0 is invalid
	p, err := decodeUndoPlan(file, size)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged, or not the plan of an undo: %w; to start over, name another file with --plan",
			path, err)
	}

	if p.Scope.Cluster != scope.Cluster {
		return nil, cli.Usagef("%s has an unfinished undo for another cluster, %s; check --node", path, p.Scope.Cluster)
	}
	if !reflect.DeepEqual(p.Scope, scope) {
		return nil, cli.Usagef("%s has an unfinished undo with %s; "+
			"repeat that command, remove the file, or name another with --plan", path, p.Scope.flags())
	}
	return p, nil
}

func decodeUndoPlan(file io.ReaderAt, size int64) (*undoPlan, error) {
	var footer planFooter
	end, sum := max(size-planFooterSize, 0), crc32.NewIEEE()
	if err := binary.Read(io.NewSectionReader(file, end, planFooterSize), binary.BigEndian, &footer); err != nil {
		return nil, err
	}
	if _, err := io.Copy(sum, io.NewSectionReader(file, 0, end)); err != nil {
		return nil, err
	}
	if sum.Sum32() != footer.Checksum || footer.ValuesSize < 0 || footer.ValuesSize > end {
		return nil, errors.New("wrong checksum")
	}

	p := new(undoPlan)
	if err := gob.NewDecoder(io.NewSectionReader(file, footer.ValuesSize, end-footer.ValuesSize)).Decode(p); err != nil {
		return nil, err
	}
	for i, k := range p.Keys {
		if k.Offset < 0 || k.Size < 0 || k.Size > footer.ValuesSize-k.Offset {
			return nil, errors.New("a value is outside of the file")
		}
		if int64(i) < int64(footer.Handled) {
			k.markNewer()
		}
	}
	return p, nil
}
