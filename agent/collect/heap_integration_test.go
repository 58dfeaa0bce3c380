//go:build integration

package collect_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/collect"
)

// serveRaw sends answer(n) as the response to the n-th request.
func serveRaw(t *testing.T, answer func(n int) []byte) *countingListener {
	l := listen(t, "127.0.0.1:0")
	serveOn(t, l, func(*grpc.Server) {}, grpc.ForceServerCodecV2(rawBytesCodec{}), grpc.UnknownServiceHandler(func(_ any, st grpc.ServerStream) error {
		for n := 0; ; n++ {
			if err := st.RecvMsg(nil); err != nil {
				if errors.Is(err, io.EOF) {
					return nil
				}
				return err
			}
			if err := st.SendMsg(answer(n)); err != nil {
				return err
			}
		}
	}))
	return l
}

// A server that sends 100 MB, or as much as the budget allows, costs less than six times the memory retained for a
// port. That covers the retained files, one more response, the same response before decoding, and the buffers of the
// in-process server.
func TestHeapGrowthStaysWithinTheBudgetOfAPort(t *testing.T) {
	const kept = 4 << 20
	bytesOf := func(m proto.Message) []byte {
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	var names []string
	for i := range 200 {
		names = append(names, fmt.Sprint("a.S", i))
	}
	list := bytesOf(listOf(names...))
	fill := func(size int) []byte {
		return bytesOf(filesOf(file{name: "f", pkg: string(make([]byte, size))}.raw()))
	}
	for _, tc := range []struct {
		name   string
		files  []byte // sent in every response
		differ bool   // every response is different
		full   bool   // the budget is exceeded
	}{
		{"answers of a megabyte without end", fill(1 << 20), true, true},
		{"the largest answers", fill(4<<20 - 100), true, true},
		{"empty files", bytesOf(filesOf(make([][]byte, 4096)...)), false, false},
		{"more empty files than may be", bytesOf(filesOf(make([][]byte, 8<<20)...)), false, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			// Two buffers, since one is still being sent.
			answers := [2][]byte{bytes.Clone(tc.files), bytes.Clone(tc.files)}
			l := serveRaw(t, func(n int) []byte {
				if n == 0 {
					return list
				}
				next := answers[n%2]
				if tc.differ {
					binary.BigEndian.PutUint16(next[len(next)-2:], uint16(n))
				}
				return next
			})
			defer debug.SetGCPercent(debug.SetGCPercent(5))
			runtime.GC()
			var before runtime.MemStats
			runtime.ReadMemStats(&before)
			var peak atomic.Uint64
			ctx, cancel := context.WithCancel(context.Background())
			watched := make(chan struct{})
			go func() {
				defer close(watched)
				for ctx.Err() == nil {
					var m runtime.MemStats
					runtime.ReadMemStats(&m)
					peak.Store(max(peak.Load(), m.HeapAlloc))
					runtime.Gosched()
				}
			}()
			r, err := reflectServer(t, l, collect.Budget{Wall: testTimeout, Connect: testTimeout})
			cancel()
			<-watched
			if full := r.Omitted != ""; err != nil || full != tc.full || len(r.Services) != len(names) {
				t.Errorf("%d services, budget crossed: %t, %v", len(r.Services), full, err)
			}
			if grown := int64(peak.Load()) - int64(before.HeapAlloc); grown > 6*kept {
				t.Errorf("the heap grew by %d MiB, want under %d", grown>>20, 6*kept>>20)
			} else {
				t.Logf("the heap grew by %d MiB", grown>>20)
			}
		})
	}
}
