//go:build integration

package kube

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/measure"
)

// 50,000 pods of 5,000 owners take about 24 MiB, including all indexes.
func TestHeapOfManyPods(t *testing.T) {
	const n, most = 50_000, 36 << 20 // bytes
	before := measure.Heap()
	store := fill(t, n)
	took := measure.Heap() - before
	if took > most {
		t.Errorf("%d pods take %.1f MiB", n, float64(took)/(1<<20))
	}
	if got := store.Len(); got != n {
		t.Errorf("%d pods", got)
	}
	t.Logf("%.1f MiB, %d bytes a pod", float64(took)/(1<<20), took/n)
}
