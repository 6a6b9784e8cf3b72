// Package sliceutil has what package slices lacks.
package sliceutil

import (
	"math/rand/v2"
	"slices"
)

// DeepClone copies a list and its elements. A nil slice stays nil.
func DeepClone(list [][]byte) [][]byte {
	cloned := slices.Clone(list)
	for i, element := range cloned {
		cloned[i] = slices.Clone(element)
	}
	return cloned
}

// Sample returns up to n elements of s in random order. It does not modify s.
func Sample[T any](s []T, n int) []T {
	s = slices.Clone(s)
	rand.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s[:min(len(s), n)]
}
