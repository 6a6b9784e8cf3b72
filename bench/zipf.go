package main

import (
	"math"
	"math/rand/v2"
	"slices"
)

// zipf returns a function that picks one of n items by Zipf's law, with YCSB's exponent of 0.99.
// The popular items are scattered, so that they share no blocks. rand.Zipf needs an exponent above 1.
func zipf(n int) func(*rand.Rand) int {
	cumulative, total := make([]float64, n), 0.0
	for rank := range cumulative {
		total += math.Pow(float64(rank+1), -0.99)
		cumulative[rank] = total
	}
	byRank := rand.New(rand.NewPCG(1, 1)).Perm(n)
	return func(r *rand.Rand) int {
		rank, _ := slices.BinarySearch(cumulative, r.Float64()*total)
		return byRank[rank]
	}
}
