// Package measure reads the memory use and the metrics of code under test.
package measure

import "runtime"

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
