package client

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// firstPageBytes is the size of an iterator's first page, and of the first page after First, Last
// or a distant Seek. The size grows with each page, so that both a single key and a full scan are
// cheap.
const firstPageBytes = 16 << 10

// nextPageBytes returns the size of the page after one of size bytes with that many pairs. The size
// doubles, up to protocol.MaxScanBytes. A small page with few pairs quadruples, or large values would
// cost almost a round trip each. A larger one does not, which limits the waste if the caller stops.
func nextPageBytes(size, pairs int) int {
	const fewPairs, smallPage = 16, 64 << 10
	if pairs <= fewPairs && size <= smallPage {
		return 4 * size
	}
	return min(2*size, protocol.MaxScanBytes)
}

// A scan with a limit of up to maxPageLimit pairs is taken for one page of a listing, which the
// caller reads to its end. listingBytes holds that many pairs of 256 bytes.
const (
	maxPageLimit = 2000
	listingBytes = 512 << 10
)

// FirstScan returns the first read of a scan that stops after limit pairs; 0 means no limit. It asks
// for a large page if the caller is unlikely to stop early: it counts keys, or has a small limit.
func FirstScan(keys util.Range, limit int, backward, keysOnly bool) protocol.FirstRead {
	page := protocol.ScanRequest{
		Range:    keys,
		Backward: backward,
		KeysOnly: keysOnly,
		MaxPairs: limit,
		MaxBytes: firstPageBytes,
	}
	if keysOnly || 0 < limit && limit <= maxPageLimit {
		page.MaxBytes = listingBytes
	}
	return protocol.FirstRead{Method: protocol.MethodScan, Scan: page}
}

// The directions of a scan, as values for the parameter "backward" of the iterator's methods.
const scanForward, scanBackward = false, true

// iterator iterates over a remote view, one page at a time. It behaves like goleveldb's iterators,
// and is not safe for concurrent use. Its methods that move return whether it is on a pair
// afterwards.
type iterator struct {
	util.BasicReleaser
	view     *View
	context  func() context.Context // returns the context for the next request
	slice    util.Range             // the range to iterate over
	keysOnly bool                   // request keys without values

	// page holds consecutive key-value pairs in ascending order.
	page              []protocol.Pair
	hasFirst, hasLast bool // whether page contains the first and the last pair of slice
	pos               int  // index of the current pair in page
	state             iteratorPosition
	pageBytes         int       // size of the next page to request
	prefetch          *prefetch // request for the next page; nil if none is in flight
	err               error
}

// scanResult is the result of a request for one page.
type scanResult struct {
	pairs []protocol.Pair
	more  bool // the range may have more pairs
	err   error
}

// prefetch is a request for the next page, which runs while the caller reads the current page.
type prefetch struct {
	cancel context.CancelFunc
	result chan scanResult // buffered
}

// iteratorPosition says whether an iterator is on a pair, or outside its range.
type iteratorPosition uint8

const (
	beforeFirst iteratorPosition = iota
	onPair
	afterLast
)

// usable reports whether the iterator has no error. It sets the error if the iterator was released.
func (it *iterator) usable() bool {
	if it.Released() {
		it.err = leveldb.ErrIterReleased
	}
	return it.err == nil
}

// fetchPage loads a page from the start of r, or from its end if backward is set, and moves to the
// first pair in that direction.
func (it *iterator) fetchPage(r util.Range, backward bool) bool {
	it.cancelPrefetch()
	return it.setPage(it.scan(it.context(), r, backward, it.pageBytes), r, backward)
}

// fetchNext moves to the first pair after the current page. Once pages have reached their maximum
// size, it also prefetches the following page. Prefetching earlier would often waste a read,
// because many callers stop early.
func (it *iterator) fetchNext() bool {
	r := it.remainingRange()
	atMaxPageSize := it.pageBytes == protocol.MaxScanBytes
	page, ok := it.awaitPrefetch()
	if !ok {
		page = it.scan(it.context(), r, scanForward, it.pageBytes)
	}

	ok = it.setPage(page, r, scanForward)
	if ok && atMaxPageSize && !it.hasLast {
		it.beginPrefetch()
	}
	return ok
}

// remainingRange returns the part of the iterator's range that follows the current page.
func (it *iterator) remainingRange() util.Range {
	lastKey := it.page[len(it.page)-1].Key
	successor := append(slices.Clone(lastKey), 0)
	return util.Range{Start: successor, Limit: it.slice.Limit}
}

// beginPrefetch requests the page after the current page in the background.
func (it *iterator) beginPrefetch() {
	ctx, cancel := context.WithCancel(it.context())
	r := it.remainingRange()
	result := make(chan scanResult, 1)
	it.prefetch = &prefetch{cancel: cancel, result: result}

	client := it.view.client
	started := client.goUnlessClosed(func() {
		defer context.AfterFunc(client.ctx, cancel)() // Close waits for this goroutine before it closes the connection
		result <- it.scan(ctx, r, scanForward, protocol.MaxScanBytes)
	})
	if !started {
		it.cancelPrefetch()
	}
}

// awaitPrefetch waits for the prefetched page. ok is false if there was no prefetch or it failed.
// The caller then sends the request again, so that any error is current.
func (it *iterator) awaitPrefetch() (s scanResult, ok bool) {
	if it.prefetch == nil {
		return s, false
	}
	defer it.cancelPrefetch()
	s = <-it.prefetch.result
	return s, s.err == nil && it.context().Err() == nil
}

func (it *iterator) cancelPrefetch() {
	if it.prefetch != nil {
		it.prefetch.cancel()
		it.prefetch = nil
	}
}

// setPage makes s, the result of a scan of r, the current page, and moves to its first pair in the
// scan direction. It returns false if the scan has failed or found nothing.
func (it *iterator) setPage(s scanResult, r util.Range, backward bool) bool {
	if s.err != nil {
		it.err = s.err
		return it.moveOutside(afterLast)
	}

	it.page = s.pairs
	it.state = onPair
	it.pos = 0
	it.pageBytes = nextPageBytes(it.pageBytes, len(s.pairs))

	// hasFirst and hasLast say whether the page reaches the two ends of the iterator's range.
	it.hasFirst = bytes.Equal(r.Start, it.slice.Start)
	it.hasLast = !s.more
	positionIfEmpty := afterLast
	if backward {
		slices.Reverse(it.page)
		it.pos = len(it.page) - 1
		it.hasFirst = !s.more
		it.hasLast = bytes.Equal(r.Limit, it.slice.Limit)
		positionIfEmpty = beforeFirst
	}
	return len(it.page) > 0 || it.moveOutside(positionIfEmpty)
}

// moveTo moves to a pair of the current page, and returns true.
func (it *iterator) moveTo(pos int) bool {
	it.view.renewIfDue() // buffered pairs cause no requests, so keep the view open at the node
	it.pos = pos
	it.state = onPair
	return true
}

// moveOutside drops the current page, moves before the first pair or after the last pair, and
// returns false.
func (it *iterator) moveOutside(to iteratorPosition) bool {
	it.cancelPrefetch()
	it.page = nil
	it.state = to
	return false
}

// scan requests a page of about size bytes. It reads only immutable and atomic fields, so it may
// run concurrently with other methods.
func (it *iterator) scan(ctx context.Context, r util.Range, backward bool, size int) scanResult {
	if hasLongPrefix(r) {
		_, err := it.view.Has(ctx, r.Start, nil)
		return scanResult{err: err}
	}

	r = util.Range{Start: shorten(r.Start), Limit: shorten(r.Limit)}
	maxPairs := 0
	if first := it.view.answered.Load(); first != nil && first.Method == protocol.MethodScan {
		// Ask for the page that has come with the view.
		size = first.Scan.MaxBytes
		maxPairs = first.Scan.MaxPairs
	}

	payload, err := msgpack.Marshal(&protocol.ScanRequest{
		View:     it.view.id,
		Range:    r,
		Backward: backward,
		MaxBytes: size,
		KeysOnly: it.keysOnly,
		MaxPairs: maxPairs,
	})
	if err != nil {
		return scanResult{err: err}
	}

	reply, err := it.view.call(ctx, protocol.MethodScan, payload)
	if err != nil {
		return scanResult{err: err}
	}
	page, err := protocol.DecodeScan(reply)
	if err != nil {
		return scanResult{err: err}
	}

	for _, p := range page.Pairs { // callers strip a prefix from each key, so it must be within the range
		if bytes.Compare(p.Key, r.Start) < 0 || r.Limit != nil && bytes.Compare(p.Key, r.Limit) >= 0 {
			return scanResult{err: fmt.Errorf("%w: a reply has key %.100q, which is outside of the range",
				protocol.ErrMalformed, p.Key)}
		}
		size -= protocol.ScanSize(p.Key, p.Value)
	}

	// A full page means that more pairs may follow. With keysOnly, the client cannot tell whether
	// the page was full, because the node also counts the omitted values.
	full := size <= 0 || maxPairs > 0 && len(page.Pairs) == maxPairs
	return scanResult{pairs: page.Pairs, more: !page.End && (full || it.keysOnly)}
}

// First moves to the first pair of the range. It fetches a page unless the current page has it.
func (it *iterator) First() bool {
	it.pageBytes = firstPageBytes
	switch {
	case !it.usable():
		return false
	case len(it.page) > 0 && it.hasFirst:
		return it.moveTo(0)
	}
	return it.fetchPage(it.slice, scanForward)
}

// Last moves to the last pair of the range. It fetches a page unless the current page has it.
func (it *iterator) Last() bool {
	it.pageBytes = firstPageBytes
	switch {
	case !it.usable():
		return false
	case len(it.page) > 0 && it.hasLast:
		return it.moveTo(len(it.page) - 1)
	}
	return it.fetchPage(it.slice, scanBackward)
}

// Seek moves to the first pair whose key is at or after key.
func (it *iterator) Seek(key []byte) bool {
	if !it.usable() {
		return false
	}
	if it.slice.Limit != nil && bytes.Compare(key, it.slice.Limit) >= 0 {
		return it.moveOutside(afterLast) // a request would start outside the range, where a role may not read
	}

	i, found := slices.BinarySearchFunc(it.page, key, func(p protocol.Pair, key []byte) int {
		return bytes.Compare(p.Key, key)
	})
	betweenPairs := i > 0 && i < len(it.page)
	if found || betweenPairs { // the page has no gaps, so it contains the pair to seek
		return it.moveTo(i)
	}
	if i > 0 && it.hasLast {
		return it.moveOutside(afterLast)
	}

	// A skip scan seeks forward after it has used most of its page. Its pages keep growing.
	if skipScan := i > 0 && it.pos > len(it.page)/2; !skipScan {
		it.pageBytes = firstPageBytes
	}
	r := it.slice
	if bytes.Compare(key, r.Start) > 0 {
		r.Start = slices.Clone(key)
	}
	return it.fetchPage(r, scanForward)
}

// Next moves to the next pair. At the end of the current page, it fetches the following page.
func (it *iterator) Next() bool {
	switch {
	case !it.usable() || it.state == afterLast:
		return false
	case it.state == beforeFirst:
		return it.First()
	case it.pos+1 < len(it.page):
		return it.moveTo(it.pos + 1)
	case it.hasLast: // the page ends with the last pair of the range
		return it.moveOutside(afterLast)
	}
	return it.fetchNext()
}

// Prev moves to the previous pair. At the start of the current page, it fetches the preceding page.
func (it *iterator) Prev() bool {
	switch {
	case !it.usable() || it.state == beforeFirst:
		return false
	case it.state == afterLast:
		return it.Last()
	case it.pos > 0:
		return it.moveTo(it.pos - 1)
	case it.hasFirst: // the page starts with the first pair of the range
		return it.moveOutside(beforeFirst)
	}
	return it.fetchPage(util.Range{Start: it.slice.Start, Limit: it.page[it.pos].Key}, scanBackward)
}

func (it *iterator) Valid() bool {
	return it.err == nil && it.state == onPair && !it.Released()
}

func (it *iterator) current() protocol.Pair {
	if !it.Valid() {
		return protocol.Pair{}
	}
	return it.page[it.pos]
}

func (it *iterator) Key() []byte { return it.current().Key }

func (it *iterator) Value() []byte { return it.current().Value }

func (it *iterator) Version() uint64 { return it.current().Version }

// Expiry returns the expiry of the current key.
func (it *iterator) Expiry() int64 { return it.current().Expiry }

func (it *iterator) Error() error { return it.err }

// Release releases the iterator, and its reference to the view. It may be called twice.
func (it *iterator) Release() {
	if !it.Released() {
		it.cancelPrefetch()
		it.view.Release()
	}
	it.BasicReleaser.Release()
}
