// Package boltfile verifies files of go.etcd.io/bbolt before bbolt opens them.
//
// bbolt memory-maps its file and trusts the content. Corruption can make it panic, fault, overflow
// the stack, hide keys or return overwritten values. If one of its two meta pages is corrupt, it
// silently falls back to the previous transaction. [Verify] validates the whole structure instead.
// It detects any corrupt byte, except in keys, in values, and in unused data: free pages, the
// unused end of a page, and sequence numbers.
package boltfile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"slices"
	"strings"
)

// ErrDamaged means that a bbolt file is corrupt.
var ErrDamaged = errors.New("corrupt bbolt file")

// Visitor is called with each pair of a top-level bucket, in key order. It must not keep key and
// value. Verify returns its errors unchanged.
type Visitor func(bucket string, key, value []byte) error

// Verify reads a bbolt file, and returns the problems that it finds. The file must not be written
// concurrently. It may contain only the given buckets. An empty or missing file is valid.
func Verify(ctx context.Context, path string, buckets []string, visit Visitor) error {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	info, err := f.Stat()
	if err == nil && info.Size() > 0 {
		err = verify(ctx, f, info.Size(), buckets, visit)
	}
	return errors.Join(err, f.Close())
}

// IsUnfinished reports whether the creation of a file was interrupted, so that it has no data and
// bbolt cannot open it. It returns false if the file cannot be read.
//
// bbolt v1.5.1 creates a file with one write of four pages (db.go, init). The first meta page then has
// the transaction id 0, until the first commit replaces it.
func IsUnfinished(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // it was only read

	info, err := f.Stat()
	if err != nil {
		return false
	}

	v := &verifier{file: f}
	first, err := v.metaAt(0)
	return err == nil && first.txid == 0 && uint64(info.Size())/uint64(v.pageSize) < first.pages
}

// IsBlank reports whether a file has at most the size of a new one, and only zeros in its meta pages.
// A power cut can leave that, if the file's size was durable before its content. So can corruption.
// IsBlank returns false if the file cannot be read.
func IsBlank(path string) bool {
	pageSize := os.Getpagesize() // bbolt's default
	if info, err := os.Stat(path); err != nil || info.Size() > int64(4*pageSize) {
		return false
	}

	content, err := os.ReadFile(path)
	metaPages := content[:min(len(content), 2*pageSize)]
	return err == nil && len(bytes.Trim(metaPages, "\x00")) == 0
}

// The layout of a file. Numbers are in the byte order of the machine.
const (
	pageHeader  = 16 // id, flags, count, overflow
	metaSize    = 64
	elementSize = 16 // of a branch or leaf page
	bucketHead  = 16 // root, sequence

	// Offsets in a page's header, which starts with the page id.
	pageFlagsOffset    = 8
	pageCountOffset    = 10 // number of entries
	pageOverflowOffset = 12 // number of further pages that the page extends over

	branchPage   = 0x01
	leafPage     = 0x02
	metaPage     = 0x04
	freelistPage = 0x10

	magic      = 0xED0CDAED
	version    = 2
	noFreelist = ^uint64(0)
	isBucket   = 0x01

	minPageSize, maxPageSize = 1 << 10, 16 << 20
	maxDepth                 = 64        // of a B+tree
	maxPageBytes             = 256 << 20 // bytes of a page with its overflow pages
	maxReported              = 10        // problems per file
)

var order = binary.NativeEndian

// verifier holds the state of one call of Verify.
type verifier struct {
	ctx      context.Context
	file     io.ReaderAt
	size     int64
	pageSize int
	meta     meta
	used     []bool // by page id: seen in a tree or in the freelist
	visit    Visitor
	problems problems
}

// problems is a list of errors that is formatted on one line.
type problems []error

func (p problems) Unwrap() []error { return p }

func (p problems) Error() string {
	texts := make([]string, len(p))
	for i, err := range p {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

// meta is the content of a meta page: the page ids of the root bucket and the freelist, the number
// of pages, and the transaction id.
type meta struct {
	root, freelist, pages, txid uint64
}

// verify checks the meta pages, the B+trees of all buckets, and the freelist of a file of size
// bytes. It returns the problems that it finds.
func verify(ctx context.Context, file io.ReaderAt, size int64, buckets []string, visit Visitor) error {
	v := &verifier{ctx: ctx, file: file, size: size, visit: visit}
	if err := v.readMeta(); err != nil {
		return err
	}

	v.used = make([]bool, v.meta.pages)
	v.used[0], v.used[1] = true, true // the meta pages
	v.walkRoot(buckets)
	if v.meta.freelist != noFreelist {
		v.checkFreelist()
	}

	if len(v.problems) == 0 {
		return nil
	}
	return v.problems
}

// reportf records a problem. One defect can cause many problems.
func (v *verifier) reportf(format string, args ...any) {
	v.add(damaged(format, args...))
}

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

func (v *verifier) add(err error) {
	if len(v.problems) < maxReported {
		v.problems = append(v.problems, err)
	}
}

// readMeta reads the two meta pages, which bbolt writes alternately.
func (v *verifier) readMeta() error {
	first, err := v.metaAt(0)
	if err == nil {
		second, err := v.metaAt(int64(v.pageSize))
		return v.chooseMeta(first, second, 0 /* validPage */, err)
	}

	// The first meta page is unreadable, so the page size, and with it the offset of the second
	// meta page, is unknown. Try every size.
	for size := minPageSize; size <= maxPageSize; size *= 2 {
		second, secondErr := v.metaAt(int64(size))
		if secondErr == nil && v.pageSize == size {
			return v.chooseMeta(second, meta{}, 1 /* validPage */, err)
		}
	}
	return damaged("no meta page: %w", err)
}

// chooseMeta selects the newer of the two meta pages. m is a valid meta page, and validPage is its
// page number, 0 or 1. otherErr is the error from reading the other meta page.
func (v *verifier) chooseMeta(m, other meta, validPage uint64, otherErr error) error {
	otherPage := 1 - validPage
	switch {
	case otherErr != nil && (m.txid > 1 || !v.isBlank(otherPage)):
		return damaged("meta page %d: %w", otherPage, otherErr)
	case otherErr != nil: // the file's creation was interrupted, and it contains no data
	case m.txid+1 != other.txid && other.txid+1 != m.txid:
		return damaged("the meta pages have non-consecutive transaction ids %d and %d", m.txid, other.txid)
	case other.txid > m.txid:
		m = other
	}

	if m.pages < 2 || m.pages > uint64(v.size)/uint64(v.pageSize) {
		return damaged("%d pages of %d bytes in a file of %d", m.pages, v.pageSize, v.size)
	}
	v.meta = m
	return nil
}

// isBlank reports whether a page was never written.
func (v *verifier) isBlank(page uint64) bool {
	b := make([]byte, v.pageSize)
	n, _ := v.file.ReadAt(b, int64(page)*int64(v.pageSize))
	return len(bytes.Trim(b[:n], "\x00")) == 0
}

// metaAt reads and validates the meta page at a file offset. On success it sets v.pageSize.
func (v *verifier) metaAt(offset int64) (m meta, err error) {
	b := make([]byte, pageHeader+metaSize)
	if _, err := v.file.ReadAt(b, offset); err != nil {
		return m, err
	}
	flags := order.Uint16(b[pageFlagsOffset:])

	// A meta has these fields, by offset: 0 magic, 4 version, 8 page size, 16 root page,
	// 32 freelist page, 40 number of pages, 48 transaction id, 56 checksum of the bytes before it.
	b = b[pageHeader:]
	sum := fnv.New64a()
	sum.Write(b[:metaSize-8])
	pageSize := order.Uint32(b[8:])

	switch {
	case flags != metaPage:
		return m, fmt.Errorf("it has flags %#x", flags)
	case order.Uint32(b) != magic || order.Uint32(b[4:]) != version:
		return m, errors.New("magic number or version is wrong")
	case order.Uint64(b[metaSize-8:]) != sum.Sum64():
		return m, errors.New("checksum does not match")
	case pageSize < minPageSize || pageSize > maxPageSize || pageSize&(pageSize-1) != 0:
		return m, fmt.Errorf("page size is %d", pageSize)
	}

	v.pageSize = int(pageSize)
	return meta{
		root:     order.Uint64(b[16:]),
		freelist: order.Uint64(b[32:]),
		pages:    order.Uint64(b[40:]),
		txid:     order.Uint64(b[48:]),
	}, nil
}

// page is a page with its overflow pages.
type page struct {
	id    uint64
	flags uint16
	count int // number of entries
	data  []byte
}

// readPage reads a page and marks it as used. A second reference to a page is a problem.
func (v *verifier) readPage(id uint64) (page, bool) {
	if v.ctx.Err() != nil { // report the cancellation only once
		if len(v.problems) == 0 || !errors.Is(v.problems[len(v.problems)-1], context.Cause(v.ctx)) {
			v.add(context.Cause(v.ctx))
		}
		return page{}, false
	}
	if id < 2 || id >= v.meta.pages { // pages 0 and 1 are the meta pages
		v.reportf("page %d is out of range (%d pages)", id, v.meta.pages)
		return page{}, false
	}

	head := make([]byte, pageHeader)
	if _, err := v.file.ReadAt(head, int64(id)*int64(v.pageSize)); err != nil {
		v.add(fmt.Errorf("page %d: %w", id, err))
		return page{}, false
	}
	overflow := uint64(order.Uint32(head[pageOverflowOffset:]))
	if order.Uint64(head) != id || overflow >= v.meta.pages-id || overflow >= uint64(maxPageBytes/v.pageSize) {
		v.reportf("page %d has id %d and %d more pages", id, order.Uint64(head), overflow)
		return page{}, false
	}

	for i := id; i <= id+overflow; i++ {
		if v.used[i] {
			v.reportf("page %d is used twice", i)
			return page{}, false
		}
		v.used[i] = true
	}

	p := page{
		id:    id,
		flags: order.Uint16(head[pageFlagsOffset:]),
		count: int(order.Uint16(head[pageCountOffset:])),
		data:  make([]byte, int(overflow+1)*v.pageSize),
	}
	if _, err := v.file.ReadAt(p.data, int64(id)*int64(v.pageSize)); err != nil {
		v.add(fmt.Errorf("page %d: %w", id, err))
		return page{}, false
	}
	return p, true
}

// checkFreelist checks that each page is either in use or free.
func (v *verifier) checkFreelist() {
	p, ok := v.readPage(v.meta.freelist)
	if !ok {
		return
	}

	ids := p.data[pageHeader:] // page ids of 8 bytes each
	count := uint64(p.count)
	if p.count == 0xFFFF { // the count overflowed the header, and is the first element
		count = order.Uint64(ids)
		ids = ids[8:]
	}
	if p.flags != freelistPage || count > uint64(len(ids)/8) {
		v.reportf("the list of free pages, page %d, has flags %#x and %d entries", p.id, p.flags, count)
		return
	}

	for i := range count {
		id := order.Uint64(ids[8*i:])
		if id < 2 || id >= v.meta.pages || v.used[id] {
			v.reportf("page %d is in the freelist, but is in use or out of range", id)
			continue
		}
		v.used[id] = true
	}

	if len(v.problems) > 0 {
		return // unreachable pages would only be a follow-on error
	}
	if lost := slices.Index(v.used, false); lost >= 0 {
		v.reportf("page %d is neither in use nor free", lost)
	}
}

// walkRoot walks the root bucket, which contains the top-level buckets.
func (v *verifier) walkRoot(buckets []string) {
	tree := walker{v: v, leaf: func(flags uint32, key, value []byte) {
		switch {
		case flags&isBucket == 0 || !slices.Contains(buckets, string(key)):
			v.reportf("unexpected key %q in the root bucket", key)
		case len(value) < bucketHead:
			v.reportf("bucket %q of %d bytes", key, len(value))
		default:
			v.walkBucket(string(key), value)
		}
	}}
	tree.walkPage(v.meta.root, nil /* low */, nil /* limit */, 0 /* depth */)
}

// walkBucket walks a bucket, whose root is a page of its own, or inline in its value. value
// starts with the id of the root page, which is 0 for an inline bucket.
func (v *verifier) walkBucket(name string, value []byte) {
	tree := walker{v: v, leaf: func(flags uint32, key, value []byte) {
		if flags&isBucket != 0 {
			v.reportf("a bucket inside bucket %q", name)
		} else if err := v.visit(name, key, value); err != nil {
			v.add(err)
		}
	}}

	if root := order.Uint64(value); root != 0 {
		tree.walkPage(root, nil /* low */, nil /* limit */, 0 /* depth */)
		return
	}

	inline := value[bucketHead:]
	if len(inline) < pageHeader || order.Uint16(inline[pageFlagsOffset:]) != leafPage {
		v.reportf("bucket %q has an invalid inline page", name)
		return
	}
	inlinePage := page{flags: leafPage, count: int(order.Uint16(inline[pageCountOffset:])), data: inline}
	tree.walkLeaf(inlinePage, nil /* low */, nil /* limit */)
}

// walker walks the B+tree of one bucket, and calls leaf with each pair.
type walker struct {
	v    *verifier
	leaf func(flags uint32, key, value []byte)
}

// walkPage walks the subtree of a page. All its keys must be at least low, and below limit unless
// limit is nil.
func (w walker) walkPage(id uint64, low, limit []byte, depth int) {
	p, ok := w.v.readPage(id)
	switch {
	case !ok:
	case depth > maxDepth:
		w.v.reportf("page %d is nested too deeply, at depth %d", id, depth)
	case p.flags == leafPage:
		w.walkLeaf(p, low, limit)
	case p.flags == branchPage && p.count > 0:
		w.walkBranch(p, low, limit, depth)
	default:
		w.v.reportf("page %d has flags %#x and %d entries", id, p.flags, p.count)
	}
}

// walkBranch walks the children of a branch page. A child's keys must lie between its own key and
// the next child's key.
func (w walker) walkBranch(p page, low, limit []byte, depth int) {
	type branch struct {
		key []byte
		id  uint64
	}

	var all []branch
	ok := w.eachEntry(p, low, limit, func(head, key, _ []byte) {
		childID := order.Uint64(head[8:])
		all = append(all, branch{key, childID})
	})
	if !ok {
		return // the page's child references cannot be trusted
	}

	for i, b := range all {
		next := limit
		if i+1 < len(all) {
			next = all[i+1].key
		}
		w.walkPage(b.id, b.key, next, depth+1)
	}
}

func (w walker) walkLeaf(p page, low, limit []byte) {
	w.eachEntry(p, low, limit, func(head, key, value []byte) {
		flags := order.Uint32(head)
		w.leaf(flags, key, value)
	})
}

// eachEntry calls fn with the entries of a page, and reports whether the page is valid. The keys
// must ascend, be at least low, and be below limit unless it is nil. A page has a fixed-size head
// for each entry, followed by all keys and values. They are stored back to back, so a gap or an
// overlap reveals a corrupt length or count.
func (w walker) eachEntry(p page, low, limit []byte, fn func(head, key, value []byte)) bool {
	place := fmt.Sprintf("page %d", p.id)
	end := pageHeader + p.count*elementSize // where the next key must start
	if end > len(p.data) {
		w.v.reportf("%s has %d entries", place, p.count)
		return false
	}

	var last []byte
	for i := range p.count {
		at := pageHeader + i*elementSize
		head := p.data[at : at+elementSize]
		pos := order.Uint32(head) // offset of the key, relative to head
		ksize := order.Uint32(head[4:])
		vsize := uint32(0)       // a branch has no value
		if p.flags == leafPage { // a leaf's head starts with its flags
			pos = order.Uint32(head[4:])
			ksize = order.Uint32(head[8:])
			vsize = order.Uint32(head[12:])
		}

		size := uint64(ksize) + uint64(vsize)
		if uint64(at)+uint64(pos) != uint64(end) || ksize == 0 || size > uint64(len(p.data)-end) {
			w.v.reportf("%s: entry %d of %d has an invalid offset or length", place, i, p.count)
			return false
		}

		key := p.data[end : end+int(ksize)]
		value := p.data[end+int(ksize) : end+int(size)]
		end += int(size)
		switch {
		case i > 0 && bytes.Compare(key, last) <= 0, bytes.Compare(key, low) < 0,
			limit != nil && bytes.Compare(key, limit) >= 0:
			w.v.reportf("%s: the key of entry %d is out of order", place, i)
			return false
		}
		last = key
		fn(head, key, value)
	}
	return true
}
