// Package sliceutil has what package slices lacks.
package sliceutil

import "slices"

// DeepClone copies a list and its elements. A nil slice stays nil.
func DeepClone(list [][]byte) [][]byte {
	cloned := slices.Clone(list)
	for i, element := range cloned {
		cloned[i] = slices.Clone(element)
	}
	return cloned
}
