//go:build integration

package observe_test

import (
	"net"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// BenchmarkConnect measures the programs' run time for opening and closing one connection. The connection's total time
// is too dependent on machine load to be useful.
func BenchmarkConnect(b *testing.B) {
	w := newNetwork(b).observe()
	stats, err := ebpf.EnableStats(unix.BPF_STATS_RUN_TIME)
	if err != nil {
		b.Fatal(err)
	}
	defer stats.Close()
	to := otherIP + ":50051"
	w.accept(to)
	p := w.start(w.pod, w.cgroup)
	b.ResetTimer()
	p.do("ok", "many %d 1 %s", b.N, to)
	b.ReportMetric(float64(w.RunTime().Nanoseconds())/float64(b.N), "ns-in-programs/op")
}

// accept makes the server accept connections at an address, and close them.
func (w *network) accept(addr string) {
	w.t.Helper()
	var l net.Listener
	if err := w.other.Do(func() (err error) {
		l, err = net.Listen("tcp", addr)
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
}
