package podrecord

import (
	"fmt"
	"iter"
	"net/netip"
	"runtime"
	"slices"
	"testing"

	"k8s.io/client-go/tools/cache"

	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
)

// After any sequence of changes, each index agrees with a full scan.
func TestTableFindsWhatAScanFinds(t *testing.T) {
	rnd := testseed.Rand(1, 2)
	of := func(kind string, n int) string {
		if i := rnd.IntN(n + 1); i > 0 {
			return fmt.Sprint(kind, i)
		}
		return "" // a pod without a node, an owner, an address
	}
	addr := func() netip.Addr {
		a, _ := netip.ParseAddr(of("192.0.2.", 40))
		return a
	}
	table, all := NewTable(0), map[nodecache.Name]*Pod{}
	for range 5000 {
		r := &Pod{}
		r.Common = &nodecache.Common{
			Namespace: fmt.Sprint("ns", rnd.IntN(3)),
			Owner:     nodecache.OwnerKey{UID: of("owner", 20)},
			Workload:  nodecache.Workload{Name: of("workload", 10)},
		}
		r.Name, r.UID, r.Node, r.Addr = fmt.Sprint("pod", rnd.IntN(100)), of("uid", 300), of("node", 8), addr()
		if second := addr(); second.IsValid() && second != r.Addr {
			r.More = []netip.Addr{second}
		}
		if rnd.IntN(3) == 0 {
			table.Remove(r.Key())
			delete(all, r.Key())
		} else {
			table.Put(r)
			all[r.Key()] = r
		}
		if table.Len() != len(all) {
			t.Fatalf("%d records, want %d", table.Len(), len(all))
		}
		same := func(field string, got iter.Seq[*Pod], has func(*Pod) bool) {
			t.Helper()
			names := []string{}
			for r := range got {
				names = append(names, r.String())
			}
			want := []string{}
			for _, r := range all {
				if has(r) {
					want = append(want, r.String())
				}
			}
			slices.Sort(names)
			slices.Sort(want)
			if !slices.Equal(names, want) {
				t.Fatalf("by %s: %q, want %q", field, names, want)
			}
		}
		if got := table.Get(r.Key()); got != all[r.Key()] {
			t.Fatalf("%s: %+v, want %+v", r, got, all[r.Key()])
		}
		same("UID", table.ByUID(r.UID), func(o *Pod) bool { return r.UID != "" && o.UID == r.UID })
		same("node", table.ByNode(r.Node), func(o *Pod) bool { return r.Node != "" && o.Node == r.Node })
		same("owner", table.ByOwner(r.Owner), func(o *Pod) bool { return r.Owner.UID != "" && o.Owner == r.Owner })
		same("workload", table.ByWorkload(r.Workload), func(o *Pod) bool { return r.Workload.Name != "" && o.Workload == r.Workload })
		same("namespace", table.ByNamespace(r.Namespace), func(o *Pod) bool { return o.Namespace == r.Namespace })
		same("address", table.ByAddr(r.Addr), func(o *Pod) bool {
			return r.Addr.IsValid() && (o.Addr == r.Addr || slices.Contains(o.More, r.Addr))
		})
	}
}

// BenchmarkTableMemory compares the index memory for 50,000 pods between the table and client-go's indexer.
func BenchmarkTableMemory(b *testing.B) {
	const pods, each = 50_000, 5
	records := make([]*Pod, pods)
	var of *nodecache.Common
	for i := range records {
		if i%each == 0 {
			owner := fmt.Sprintf("%036d", i/each)
			of = &nodecache.Common{
				Namespace: fmt.Sprint("ns", i/1000),
				Owner:     nodecache.OwnerKey{UID: owner, Revision: "5d9"},
				Workload:  nodecache.Workload{Namespace: fmt.Sprint("ns", i/1000), Kind: "Deployment", Name: owner},
			}
		}
		r := &Pod{}
		r.Common, r.UID, r.Name, r.Node = of, fmt.Sprintf("%036d", i), fmt.Sprintf("%020d", i), fmt.Sprint("node", i%1000)
		r.Addr = netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
		records[i] = r
	}
	by := func(field func(*Pod) string) cache.IndexFunc {
		return func(o any) ([]string, error) { return []string{field(o.(*Pod))}, nil }
	}
	for kind, fill := range map[string]func() any{
		"table": func() any {
			t := NewTable(pods)
			for _, r := range records {
				t.Put(r)
			}
			return t
		},
		"client-go": func() any {
			x := cache.NewIndexer(func(o any) (string, error) { return o.(*Pod).String(), nil }, cache.Indexers{
				"uid":       by(func(r *Pod) string { return r.UID }),
				"node":      by(func(r *Pod) string { return r.Node }),
				"owner":     by(func(r *Pod) string { return r.Owner.String() }),
				"workload":  by(func(r *Pod) string { return r.Namespace + r.Workload.String() }),
				"namespace": by(func(r *Pod) string { return r.Namespace }),
				"address":   by(func(r *Pod) string { return r.Addr.String() }),
			})
			for _, r := range records {
				if err := x.Add(r); err != nil {
					b.Fatal(err)
				}
			}
			return x
		},
	} {
		b.Run(kind, func(b *testing.B) {
			for b.Loop() {
				before := measure.Heap()
				filled := fill()
				b.ReportMetric(float64(measure.Heap()-before)/1e6, "MB")
				runtime.KeepAlive(filled)
			}
		})
	}
}
