package loopdisk

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// A cut keeps all flushed writes. Of the later ones it keeps a share, in whole units.
func TestCutLosesOnlyUnflushedSectors(t *testing.T) {
	const size, offset = 64 * blockSize, blockSize
	for _, test := range []struct {
		loss        loss
		least, most int // units with the new content
	}{
		{loss{keep: 0, unit: sectorSize}, 0, 0},
		{loss{keep: 0.5, unit: sectorSize}, 200, 312},
		{loss{keep: 0.5, unit: blockSize}, 16, 48},
		{loss{keep: 1, unit: blockSize}, 64, 64},
	} {
		d, got := newDisk(image{}), make([]byte, size)
		d.write(bytes.Repeat([]byte("o"), size), offset)
		d.flush()
		d.write(bytes.Repeat([]byte("n"), size), offset)
		d.read(got, offset)
		if bytes.Count(got, []byte("n")) != size {
			t.Fatal("a read does not return the cached content")
		}
		newDisk(d.afterCut(test.loss, rand.New(rand.NewPCG(1, 1)))).read(got, offset)
		kept := 0
		for at := 0; at < size; at += test.loss.unit {
			switch unit := got[at : at+test.loss.unit]; {
			case bytes.Count(unit, []byte("n")) == len(unit):
				kept++
			case bytes.Count(unit, []byte("o")) != len(unit):
				t.Fatalf("%+v: the unit at %d is neither old nor new", test.loss, at)
			}
		}
		if kept < test.least || kept > test.most {
			t.Errorf("%+v: got %d new units, want %d to %d", test.loss, kept, test.least, test.most)
		}
	}
}
