package rpc

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Nodes are tried in order, and an unresponsive node delays the next node only by Stagger.
func TestFirst(t *testing.T) {
	hangs := func(ctx context.Context) bool { <-ctx.Done(); return false }
	no := func(context.Context) bool { return false }
	yes := func(context.Context) bool { return true }
	tests := []struct {
		name  string
		nodes []func(context.Context) bool
		asked []int
		takes time.Duration
	}{
		{"no nodes", nil, nil, 0},
		{"the first one will do", []func(context.Context) bool{yes, yes}, []int{0}, 0},
		{"only the last one will do", []func(context.Context) bool{no, no, yes}, []int{0, 1, 2}, 0},
		{"none will do", []func(context.Context) bool{no, no}, []int{0, 1}, 0},
		{"one stands still", []func(context.Context) bool{hangs, no, yes}, []int{0, 1, 2}, Stagger},
		{"one stands still, and none of the others will do", []func(context.Context) bool{no, hangs, no}, []int{0, 1, 2}, time.Second},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()

				var mu sync.Mutex
				var asked []int
				begun := time.Now()
				First(ctx, make([]string, len(test.nodes)), func(ctx context.Context, i int, _ string) bool {
					mu.Lock()
					asked = append(asked, i)
					mu.Unlock()
					return test.nodes[i](ctx)
				})
				if took := time.Since(begun); took != test.takes || !slices.Equal(asked, test.asked) {
					t.Errorf("asked %v in %v, want %v in %v", asked, took, test.asked, test.takes)
				}
			})
		})
	}
}
