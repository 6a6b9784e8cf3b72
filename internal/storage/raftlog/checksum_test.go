package raftlog

import (
	"bytes"
	"errors"
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage/raftlog/walfile"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Reading a corrupt entry returns an error that names the file.
func TestLogEntryWithFlippedByte(t *testing.T) {
	entry := raft.Log{Index: 7, Term: 3, Type: raft.LogCommand, Data: []byte("entry"), Extensions: []byte("stamp")}
	for name, damage := range map[string]func(*raft.Log){
		"data":        func(l *raft.Log) { l.Data = []byte("entrx") },
		"less data":   func(l *raft.Log) { l.Data = l.Data[:4] },
		"term":        func(l *raft.Log) { l.Term++ },
		"index":       func(l *raft.Log) { l.Index++ },
		"type":        func(l *raft.Log) { l.Type = raft.LogNoop },
		"stamp":       func(l *raft.Log) { l.Extensions[0] = 'S' },
		"no stamp":    func(l *raft.Log) { l.Extensions = l.Extensions[5:] },
		"stamp moved": func(l *raft.Log) { l.Data, l.Extensions = []byte("sentry"), l.Extensions[1:] },
		"checksum":    func(l *raft.Log) { l.Extensions[5]++ },
		"no checksum": func(l *raft.Log) { l.Extensions = nil },
		"other entry": func(l *raft.Log) { *l = *appendEntryChecksum(&raft.Log{Index: 8, Term: 3}) },
		"nothing":     func(*raft.Log) {},
	} {
		t.Run(name, func(t *testing.T) {
			store := raft.NewInmemStore()
			l := checkedLog{store, "raft/log.db"}
			require.NoError(t, l.StoreLog(&entry))
			var stored, got raft.Log
			require.NoError(t, store.GetLog(7, &stored))
			damage(&stored)
			err := checkedLog{damagedStore{store, stored}, "raft/log.db"}.GetLog(7, &got)
			if name == "nothing" {
				if err != nil || string(got.Data) != "entry" || string(got.Extensions) != "stamp" {
					t.Errorf("got %+v, %v, want the data \"entry\" and the extensions \"stamp\"", got, err)
				}
				return
			}
			wantCorrupt(t, err, "raft/log.db")
		})
	}
}

// damagedStore returns the same entry for every index.
type damagedStore struct {
	raft.LogStore
	entry raft.Log
}

func (d damagedStore) GetLog(_ uint64, l *raft.Log) error { *l = d.entry; return nil }

// errors.Is matches an errno that bbolt returns only as text, for example when its file cannot
// grow.
func TestErrorsWrapSystemErrors(t *testing.T) {
	for _, test := range []struct {
		err  error
		want error // nil if the error contains no errno
	}{
		{errors.New("file sync error: sync log.db: input/output error"), syscall.EIO},
		{errors.New("file resize error: truncate log.db: no space left on device"), syscall.ENOSPC},
		{errors.New("mmap allocate error: cannot allocate memory"), syscall.ENOMEM},
		{&fs.PathError{Op: "write", Path: "log.db", Err: syscall.EROFS}, syscall.EROFS},
		{errors.New("database not open"), nil},
	} {
		err := inFile("log.db", test.err)
		if !errors.Is(err, test.err) || !strings.Contains(err.Error(), test.err.Error()) {
			t.Errorf("%v has become %v", test.err, err)
		}
		if found := errors.As(err, new(syscall.Errno)); found != (test.want != nil) || found && !errors.Is(err, test.want) {
			t.Errorf("in %v: %t, want %v", err, found, test.want)
		}
	}
}

// A write error still matches its sentinel after passing through the cache.
func TestCacheKeepsErrors(t *testing.T) {
	cache := &cachedLog{LogStore: checkedLog{panickingLog{}, "raft/log.db"}}
	wantCorrupt(t, cache.StoreLog(&raft.Log{Index: 1}), "raft/log.db")
}

type panickingLog struct{ raft.LogStore }

func (panickingLog) StoreLogs([]*raft.Log) error { panic("page 7 already freed") }
func (panickingLog) LastIndex() (uint64, error)  { panic("page 7 is not a leaf") }

// decodingLog is a log whose GetLog decodes fixed bytes.
type decodingLog struct {
	raft.LogStore
	decode func(data []byte, l *raft.Log) error
	data   []byte
}

func (d decodingLog) GetLog(_ uint64, l *raft.Log) error { return d.decode(d.data, l) }

// asWAL and asBolt decode an entry as the two log stores do.
func asWAL(data []byte, l *raft.Log) error { return walfile.DecodeEntry(data, l) }

func asBolt(data []byte, l *raft.Log) error {
	return codec.NewDecoder(bytes.NewBuffer(data), &codec.MsgpackHandle{}).Decode(l)
}

// Whatever the files contain, a read returns either the stored entry or a corruption error. The
// same holds for the term and the vote.
func FuzzStoredEntry(f *testing.F) {
	entry := appendEntryChecksum(&raft.Log{Index: 7, Term: 1, Data: []byte("entry"), Extensions: []byte("stamp")})
	var bolt bytes.Buffer
	wal, err := walfile.AppendEntry(nil, entry)
	require.NoError(f, err)
	require.NoError(f, codec.NewEncoder(&bolt, &codec.MsgpackHandle{}).Encode(entry))
	f.Add(wal)
	f.Add(bolt.Bytes())
	f.Add(appendValueChecksum([]byte("key"), []byte("value")))
	f.Fuzz(func(t *testing.T, data []byte) {
		for name, decode := range map[string]func([]byte, *raft.Log) error{"wal": asWAL, "bolt": asBolt} {
			var l raft.Log
			err := checkedLog{decodingLog{decode: decode, data: data}, "file"}.GetLog(7, &l)
			switch {
			case err != nil && !errors.Is(err, errs.ErrCorrupt):
				t.Errorf("%s: %v, want ErrCorrupt", name, err)
			case err == nil && (l.Index != 7 || !bytes.Contains(data, l.Data) || !bytes.Contains(data, l.Extensions)):
				t.Errorf("%s: %x is taken for %+v", name, data, l)
			}
		}
		value, err := stripValueChecksum("file", []byte("key"), data)
		if err == nil && !bytes.Equal(appendValueChecksum([]byte("key"), value), data) {
			t.Errorf("%x is taken for %x", data, value)
		}
	})
}

// Every log store returns an entry's Extensions, which hold its stamp, even if the entry is no
// longer cached.
func TestExtensionsAreKept(t *testing.T) {
	for _, kind := range kinds {
		log := openKind(t, t.TempDir(), kind)
		for i := uint64(1); i <= 2*cacheSize; i++ {
			require.NoError(t, log.StoreLog(&raft.Log{Index: i, Term: 1, Data: []byte("entry"), Extensions: []byte("stamp")}))
		}
		for _, index := range []uint64{1, 2 * cacheSize} {
			var got raft.Log
			require.NoError(t, log.GetLog(index, &got))
			if string(got.Extensions) != "stamp" || string(got.Data) != "entry" {
				t.Errorf("%s: entry %d has %q and %q, want \"entry\" and \"stamp\"",
					kind, index, got.Data, got.Extensions)
			}
		}
	}
}
