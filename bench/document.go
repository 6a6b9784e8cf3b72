package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
)

const documentSize = 16 << 10

// newDocument returns an order in JSON, of exactly size bytes. With documentSize, snappy compresses
// it 3.4:1.
func newDocument(r *rand.Rand, size int) []byte {
	const end = `]}`
	doc := fmt.Appendf(nil, `{"order":"%016x","items":[%s`, r.Uint64(), orderItem(r))
	for {
		item := "," + orderItem(r)
		if len(doc)+len(item)+len(end) > size {
			break
		}
		doc = append(doc, item...)
	}

	padding := bytes.Repeat([]byte(" "), size-len(doc)-len(end))
	return append(append(doc, padding...), end...)
}

func orderItem(r *rand.Rand) string {
	states := []string{"ordered", "packed", "shipped", "delivered", "returned"}
	return fmt.Sprintf(
		`{"sku":"%016x","quantity":%d,"price_cents":%d,"currency":"EUR","state":%q,"warehouse":"north-%d",`+
			`"updated":"2026-03-%02dT%02d:00:00Z"}`,
		r.Uint64(), 1+r.IntN(9), r.IntN(1_000_000), states[r.IntN(len(states))], r.IntN(40),
		1+r.IntN(28), r.IntN(24))
}

// documentPool holds documents that were generated in advance, so that generating them is not
// measured. Repeating them helps no system: goleveldb compresses each block by itself, and a block
// has one document.
type documentPool [][]byte

// newDocumentPool returns a MiB of documents of one size.
func newDocumentPool(size int) documentPool {
	r := rand.New(rand.NewPCG(1, 1))
	pool := make(documentPool, (1<<20)/size)
	for i := range pool {
		pool[i] = newDocument(r, size)
	}
	return pool
}

func (p documentPool) pick(r *rand.ChaCha8) []byte { return p[r.Uint64()%uint64(len(p))] }
