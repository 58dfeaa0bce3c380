// Package measure reads the memory use and the metrics of code under test.
package measure

import (
	"runtime"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// Heap returns the size of the process's reachable objects, in bytes.
func Heap() uint64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// Allocated returns how many bytes the process has allocated since it started, including freed objects.
func Allocated() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// Metric returns the sum of a counter's or gauge's series whose first label has the given value, or of all series if
// label is empty. It returns zero if there is no such series.
func Metric(t testing.TB, registry prometheus.Gatherer, name, label string) float64 {
	t.Helper()
	sum, _ := LookupMetric(t, registry, name, label)
	return sum
}

// LookupMetric is like [Metric], and also reports whether a series exists.
func LookupMetric(t testing.TB, registry prometheus.Gatherer, name, label string) (sum float64, found bool) {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == name && (label == "" || m.GetLabel()[0].GetValue() == label) {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
				found = true
			}
		}
	}
	return sum, found
}
