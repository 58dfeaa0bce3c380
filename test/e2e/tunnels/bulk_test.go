//go:build integration

package tunnels_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var (
	downloadCount = flag.Int("downloads", 4, "number of downloads of 20 to 100 MiB; the full size is 100")
	slowReadMiB   = flag.Int64("slow-read", 3, "MiB that each of twenty readers takes at 1 MiB/s; the full size is 60")
)

const (
	mebibyte = 1 << 20
	filePort = 9000
)

// fileBlock repeats in every file. Its length is a prime, so a lost or repeated buffer changes the checksum.
var fileBlock = sync.OnceValue(func() []byte {
	block := make([]byte, 1_000_003)
	_, _ = rand.NewChaCha8([32]byte{}).Read(block)
	return block
})

func writeFile(w io.Writer, size int64) (err error) {
	for block := fileBlock(); size > 0 && err == nil; size -= int64(len(block)) {
		_, err = w.Write(block[:min(size, int64(len(block)))])
	}
	return err
}

// startFileServer starts a ready pod whose server reads a size, sends that many bytes, and closes the connection.
func startFileServer(n *testbed.TLSNode, mode string) (p *testbed.TLSPod, address string) {
	t := n.T
	p = n.NewPod("files-1-a", mode, declare(filePort))
	p.Envoy.Concurrency = 2 // as injected
	l := listen(t, p.StartSidecar(), filePort)
	context.AfterFunc(t.Context(), func() { l.Close() })
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			running.Go(func() {
				defer context.AfterFunc(t.Context(), func() { c.Close() })()
				defer c.Close()
				var size int64
				if _, err := fmt.Fscanln(c, &size); err == nil {
					_ = writeFile(c, size) // the client checks the result
				}
			})
		}
	})
	return p.SetReady(), l.Addr().String()
}

// slowReader reads at most rate bytes per second. It fails only if the connection makes no progress.
type slowReader struct {
	conn net.Conn
	rate int
	owed time.Duration // the pause that the reads have earned
}

func (r *slowReader) Read(b []byte) (int, error) {
	if r.owed > 20*time.Millisecond {
		time.Sleep(r.owed)
		r.owed = 0
	}
	if err := r.conn.SetReadDeadline(time.Now().Add(testbed.Timeout)); err != nil {
		return 0, err
	}
	n, err := r.conn.Read(b)
	r.owed += time.Duration(n) * time.Second / time.Duration(r.rate)
	return n, err
}

// requestFile starts a download through the pod's sidecar.
func requestFile(t *testing.T, from *testbed.TLSPod, address string, size int64) (net.Conn, error) {
	conn, err := from.Network.Dial(testbed.WithTimeout(t), "tcp", address)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { conn.Close() })
	if !conn.LocalAddr().(*net.TCPAddr).IP.IsLoopback() {
		return nil, errors.New("the connection is not redirected")
	}
	_, err = fmt.Fprintln(conn, size)
	return conn, err
}

// verifyFile reads r to its end, and compares it with the file of the given size.
func verifyFile(r io.Reader, size int64) error {
	got, want := crc32.NewIEEE(), crc32.NewIEEE()
	received, err := io.Copy(got, r)
	if err = errors.Join(err, writeFile(want, size)); err != nil {
		return fmt.Errorf("received %d of %d bytes: %w", received, size, err)
	}
	if received != size || got.Sum32() != want.Sum32() {
		return fmt.Errorf("received %d bytes with checksum %x, want %d with %x", received, got.Sum32(), size, want.Sum32())
	}
	return nil
}

func downloadFile(t *testing.T, from *testbed.TLSPod, address string, size int64, rate int) error {
	conn, err := requestFile(t, from, address, size)
	if err != nil {
		return err
	}
	defer conn.Close()
	return verifyFile(&slowReader{conn: conn, rate: rate}, size)
}

func waitDownloadable(t *testing.T, from *testbed.TLSPod, address string) {
	t.Helper()
	from.WaitRedirected(address)
	from.Sidecar.WaitFor(t, testbed.Timeout, func() error { return downloadFile(t, from, address, 1, mebibyte) })
}

func TestSlowReadersReceiveEveryByteFromAServerThatClosesFirst(t *testing.T) {
	const concurrent = 12
	n := testbed.NewTLSNode(t, nil)
	files, byPodIP := startFileServer(n, mtls.Permissive)
	addresses := []string{byPodIP, fmt.Sprint(n.Expose("files", servicePort("data", filePort), files), ":", filePort)}
	web := n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	for _, address := range addresses {
		waitDownloadable(t, web, address)
	}
	var downloads sync.WaitGroup
	var intact, total atomic.Int64
	slots := make(chan struct{}, concurrent)
	for i := range *downloadCount {
		size, rate := int64(20+(16+5*i)%81)*mebibyte, []int{10, 10, 5}[i/4%3]*mebibyte
		slots <- struct{}{}
		downloads.Go(func() {
			defer func() { <-slots }()
			if err := downloadFile(t, web, addresses[i%2], size, rate); err != nil {
				t.Errorf("download %d from %s: %v", i, addresses[i%2], err)
				return
			}
			intact.Add(1)
			total.Add(size)
		})
	}
	downloads.Wait()
	t.Logf("%d of %d downloads are intact, with %d MiB", intact.Load(), *downloadCount, total.Load()/mebibyte)
}

func TestSlowDownloadsFitTheMemoryRequestAndFailNoInboundCall(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	files, address := startFileServer(n, mtls.Strict)
	cart := n.NewPod("cart-1-a", mtls.Strict)
	cart.Envoy.Concurrency = 2
	cart.Bootstrap.MemoryLimit = fmt.Sprint(256 * mebibyte) // the sidecar sheds inbound calls near this limit
	service := n.AddService("cart", cart.StartSidecar().Serve(cartService))
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	web.WaitRedirected(service)
	inbound := web.Dial(service)
	testbed.WaitAnsweredBy(t, inbound, cartService, "cart-1-a")
	waitDownloadable(t, cart, address)

	var downloads sync.WaitGroup
	defer downloads.Wait()
	var reading atomic.Int32
	for range 20 {
		conn, err := requestFile(t, cart, address, 1<<40) // the server never runs out of data
		must(t, err)
		reading.Add(1)
		downloads.Go(func() {
			defer reading.Add(-1)
			size := *slowReadMiB * mebibyte
			if err := verifyFile(io.LimitReader(&slowReader{conn: conn, rate: mebibyte}, size), size); err != nil {
				t.Error(err)
			}
		})
	}
	calls, failures, peaks := 0, []error(nil), map[string]int{}
	for ; calls < 10 || reading.Load() > 0; calls++ {
		if _, err := testbed.Call(t, inbound, cartService); err != nil {
			failures = append(failures, err)
		}
		for _, p := range []*testbed.TLSPod{cart, files} {
			peaks[p.Pod.Name] = max(peaks[p.Pod.Name], testbed.ProcStatus(t, p.Sidecar.Pid(), "RssAnon")>>10)
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Logf("%d inbound calls; peak memory of the sidecars in MiB: %v", calls, peaks)
	if len(failures) > 0 {
		t.Errorf("%d inbound calls failed, the first with: %v", len(failures), failures[0])
	}
	request := resource.MustParse(injection.DefaultMemoryRequest)
	for pod, peak := range peaks {
		if int64(peak)*mebibyte >= request.Value() {
			t.Errorf("the sidecar of %s used %d MiB, but requests %s", pod, peak, &request)
		}
	}
}
