package faults

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// This file checks histories of transactions that read lists and append numbers to them, as Elle
// does (Kingsbury and Alvaro, 2020). No number is appended twice, so each read of a list shows
// which transactions appended to it, and in which order. That yields a dependency graph of the
// transactions. A cycle in the graph means that no serial order explains the history. Cycles are
// classified with Adya's names.

// listTxn is a transaction on lists, as its client observed it.
type listTxn struct {
	ops       []listOp
	outcome   outcome
	call, end int64 // logical times of the call and the return; 0: unknown
}

// listOp appends a number to a list, or reads it.
type listOp struct {
	list   int
	number int // the number to append; 0: a read
	read   []int
}

// checkSerializable returns the anomalies of a history, or nil if it is strictly serializable. That
// requires a serial order in which a transaction that returned before another was called comes
// first.
func checkSerializable(txns []listTxn) []string {
	h := &listHistory{txns: txns, writers: map[element]int{}, lists: map[int][]int{}, unread: map[int][]int{}}
	h.index()
	h.checkReads()
	if len(h.anomalies) == 0 { // otherwise the version order is undefined
		h.connect()
		h.anomalies = h.graph.cycles(h.describe)
	}
	return h.anomalies
}

type listHistory struct {
	txns      []listTxn
	reads     [][]listOp      // by transaction, without its own appends
	writers   map[element]int // the transaction that appended a number
	lists     map[int][]int   // by list: the longest version that was read
	unread    map[int][]int   // by list: acknowledged transactions whose appends were never read
	graph     *dependencies
	anomalies []string
}

type element struct{ list, number int }

func (h *listHistory) report(name, format string, args ...any) {
	h.anomalies = append(h.anomalies, name+": "+fmt.Sprintf(format, args...))
}

// index collects the writer of each number and the longest version of each list.
func (h *listHistory) index() {
	for i, txn := range h.txns {
		for _, op := range txn.ops {
			if op.number != 0 {
				h.writers[element{op.list, op.number}] = i
			}
		}
		h.reads = append(h.reads, h.externalReads(txn))
		for _, r := range h.reads[i] {
			if len(r.read) > len(h.lists[r.list]) {
				h.lists[r.list] = r.read
			}
		}
	}

	for i, txn := range h.txns {
		for list, numbers := range txn.appends() {
			if txn.outcome == applied && !slices.Contains(h.lists[list], numbers[0]) {
				h.unread[list] = append(h.unread[list], i)
			}
		}
	}
}

// appends returns the numbers that a transaction appended, by list.
func (txn listTxn) appends() map[int][]int {
	own := map[int][]int{}
	for _, op := range txn.ops {
		if op.number != 0 {
			own[op.list] = append(own[op.list], op.number)
		}
	}
	return own
}

// externalReads returns a transaction's reads with its own appends removed. It reports an anomaly
// if the transaction missed its own appends, or saw other changes while it ran.
func (h *listHistory) externalReads(txn listTxn) (reads []listOp) {
	own := map[int][]int{}
	found := map[int][]int{}
	for _, op := range txn.ops {
		if op.number != 0 {
			own[op.list] = append(own[op.list], op.number)
			continue
		}

		before := len(op.read) - len(own[op.list])
		if before < 0 || !slices.Equal(op.read[before:], own[op.list]) {
			h.report("internal", "%s does not see its own appends", txn)
			continue
		}

		list := op.read[:before]
		if first, again := found[op.list]; again && !slices.Equal(first, list) {
			h.report("internal", "list %d changes under %s", op.list, txn)
		}
		found[op.list] = list
		reads = append(reads, listOp{list: op.list, read: list})
	}
	return reads
}

// checkReads reports versions of lists that cannot have existed.
func (h *listHistory) checkReads() {
	for i, reads := range h.reads {
		for _, r := range reads {
			if longest := h.lists[r.list]; !slices.Equal(r.read, longest[:len(r.read)]) {
				h.report("incompatible order", "list %d was %v, and %v in %s", r.list, longest, r.read, h.txns[i])
			}
			h.checkPartial(r.list, r.read)
		}
	}

	for list, numbers := range h.lists {
		seen := map[int]bool{}
		for _, n := range numbers {
			writer, known := h.writers[element{list, n}]
			switch {
			case seen[n]:
				h.report("duplicate", "%d is twice in list %d: %v", n, list, numbers)
			case !known:
				h.report("garbage", "nobody appended %d to list %d: %v", n, list, numbers)
			case h.txns[writer].outcome == notApplied:
				h.report("G1a", "%d in list %d is of %s", n, list, h.txns[writer])
			}
			seen[n] = true
		}
	}
}

// checkPartial reports a read that contains only some of the numbers that a transaction appended to
// the list.
func (h *listHistory) checkPartial(list int, numbers []int) {
	for _, n := range numbers {
		writer, known := h.writers[element{list, n}]
		if !known {
			continue
		}
		for _, own := range h.txns[writer].appends()[list] {
			if !slices.Contains(numbers, own) {
				h.report("G1b", "list %d was %v, with a part of %s", list, numbers, h.txns[writer])
				return
			}
		}
	}
}

// connect builds the graph of dependencies.
func (h *listHistory) connect() {
	h.graph = newDependencies(len(h.txns))
	for list, numbers := range h.lists {
		for n := range numbers {
			for _, next := range h.next(list, n+1) {
				h.graph.add(h.writer(list, numbers[n]), next, writeWrite)
			}
		}
	}

	for i, reads := range h.reads {
		if h.txns[i].outcome != applied && !h.seen(i) {
			continue
		}
		for _, r := range reads {
			if n := len(r.read); n > 0 {
				h.graph.add(h.writer(r.list, r.read[n-1]), i, writeRead)
			}
			for _, next := range h.next(r.list, len(r.read)) {
				h.graph.add(i, next, readWrite)
			}
		}
	}

	h.connectInTime()
}

func (h *listHistory) writer(list, number int) int { return h.writers[element{list, number}] }

// next returns the transactions that appended directly after the first n numbers of a list. Appends
// that were never read are ordered after all appends that were read.
func (h *listHistory) next(list, n int) []int {
	if numbers := h.lists[list]; n < len(numbers) {
		return []int{h.writer(list, numbers[n])}
	}
	return h.unread[list]
}

// seen reports whether a transaction's appends were read.
func (h *listHistory) seen(txn int) bool {
	for list, numbers := range h.txns[txn].appends() {
		if slices.Contains(h.lists[list], numbers[0]) {
			return true
		}
	}
	return false
}

// connectInTime adds the real-time order: a transaction precedes every transaction that was called
// after it returned.
//
// To avoid an edge for each such pair, it adds a chain of auxiliary nodes ("moments"), one per
// return. Each transaction has an edge to the moment of its return, and an edge from the last
// moment before its call.
func (h *listHistory) connectInTime() {
	var returned []int
	for i, txn := range h.txns {
		if txn.outcome == applied && txn.end != 0 {
			returned = append(returned, i)
		}
	}
	slices.SortFunc(returned, func(a, b int) int { return cmp.Compare(h.txns[a].end, h.txns[b].end) })

	moment := func(i int) int { return len(h.txns) + i }
	for i, txn := range returned {
		h.graph.add(txn, moment(i), realTime)
		if i > 0 {
			h.graph.add(moment(i-1), moment(i), realTime)
		}
	}

	for i, txn := range h.txns {
		if txn.call == 0 || txn.outcome == notApplied {
			continue
		}
		before, _ := slices.BinarySearchFunc(returned, txn.call, func(r int, call int64) int {
			return cmp.Compare(h.txns[r].end, call)
		})
		if before > 0 {
			h.graph.add(moment(before-1), i, realTime)
		}
	}
}

func (h *listHistory) describe(node int) string {
	if node >= len(h.txns) {
		return "" // an auxiliary node of connectInTime
	}
	return h.txns[node].String()
}

func (txn listTxn) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "{%s, %d–%d:", txn.outcome, txn.call, txn.end)
	for _, op := range txn.ops {
		if op.number != 0 {
			fmt.Fprintf(&b, " append %d:%d", op.list, op.number)
		} else {
			fmt.Fprintf(&b, " read %d:%v", op.list, op.read)
		}
	}
	return b.String() + "}"
}
