package client

import "testing"

func TestRequestsOfAScanOfOneMiB(t *testing.T) {
	for pairBytes, want := range map[int]int{256: 7, 16 << 10: 5} {
		requests := 0
		for size, left := firstPageBytes, 1<<20; left > 0; requests++ {
			left -= size
			size = nextPageBytes(size, size/pairBytes)
		}

		if requests != want {
			t.Errorf("pairs of %d bytes: got %d requests, want %d", pairBytes, requests, want)
		}
	}
}
