package cluster

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// column is a column of a table that may be too wide for the terminal. If not all columns fit,
// lower ranks take priority.
type column[T any] struct {
	name string
	rank int // 0 means always shown
	cell func(T) string
}

// fitColumns selects the columns that fit into width, lowest rank first. Columns of rank 0 are
// always shown. It returns the header and the cell function for cli.PrintRows.
func fitColumns[T any](columns []column[T], rows []T, width int) (header string, cells func(T) string) {
	byRank := make([]int, len(columns))
	for i := range byRank {
		byRank[i] = i
	}
	slices.SortStableFunc(byRank, func(a, b int) int { return columns[a].rank - columns[b].rank })

	const gap = 2     // spaces between two columns
	shown := []int{}  // indexes in columns
	usedWidth := -gap // the first column has no gap before it
	for _, i := range byRank {
		widest := len(columns[i].name)
		for _, r := range rows {
			widest = max(widest, utf8.RuneCountInString(columns[i].cell(r)))
		}
		if columns[i].rank == 0 || usedWidth+gap+widest <= width {
			shown = append(shown, i)
			usedWidth += gap + widest
		}
	}
	slices.Sort(shown) // back to left-to-right order

	line := func(text func(i int) string) string {
		words := make([]string, len(shown))
		for n, i := range shown {
			words[n] = text(i)
		}
		return strings.Join(words, "\t")
	}
	return line(func(i int) string { return columns[i].name }),
		func(r T) string { return line(func(i int) string { return columns[i].cell(r) }) }
}
