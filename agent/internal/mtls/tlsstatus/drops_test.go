package tlsstatus

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

const callerAddress = "192.0.2.1"

// dropScene has a strict pod of shop/cart, whose node drops the packets from callerAddress.
type dropScene struct {
	Sources
	server *nodecache.Pod
}

func newDropScene() *dropScene {
	dir := nodecache.New(nodecache.Options{})
	s := &dropScene{Sources: Sources{Directory: dir, Store: kube.NewStore(dir, nil), Drops: NewDrops()}}
	s.server = s.addPod("shop", "cart-0", "192.0.2.2", mtls.Strict)
	return s
}

func (s *dropScene) addPod(namespace, name, ip, mode string) *nodecache.Pod {
	workload, _, _ := strings.Cut(name, "-")
	pod := podtest.New(namespace, name, podtest.UID(name), podtest.Label(mtls.Label, mode),
		podtest.OwnedBy("StatefulSet", workload, workload), podtest.Running(ip))
	pod.CreationTimestamp = metav1.Now()
	if mode != "" {
		pod.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{
			{ContainerPort: 50051},
			{Name: mtls.PortName, ContainerPort: mtls.Port},
			{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
		}}}
	}
	s.Store.Upsert(kube.Convert(pod))
	return &s.Store.Pod(namespace, name).Pod
}

func (s *dropScene) drop() {
	s.Drops.observe([]kernel.PlaintextCaller{
		{Pod: s.server, Port: 50051, From: netip.MustParseAddr(callerAddress), Last: time.Now(), Refused: true},
	})
}

// grpcSYNs returns the seconds at which a gRPC client sends a SYN to a silent address, with a constant jitter.
func grpcSYNs(until int, jitter float64) map[int]bool {
	syns := map[int]bool{}
	for start, backoff := 0, 1.0; start < until; backoff = min(backoff*1.6, 120) {
		wait := int(backoff * jitter)
		attempt := min(max(20, wait), 127)
		for _, after := range []int{0, 1, 3, 7, 15, 31, 63} {
			if after < attempt && start+after < until {
				syns[start+after] = true
			}
		}
		start += attempt + wait
	}
	return syns
}

func TestRejectionLastsWhileAClientKeepsFailing(t *testing.T) {
	for name, c := range map[string]struct {
		syns        map[int]bool
		from, until int // the seconds in which the problem must be reported
		goneAt      int
	}{
		"long backoff":  {grpcSYNs(3600, 1.2), 30, 3600, 3600 + 241},
		"short backoff": {grpcSYNs(3600, 0.8), 30, 3600, 3600 + 241},
		"repaired":      {grpcSYNs(120, 1), 30, 120, 120 + 90},
		"stray packets": {map[int]bool{0: true, 1: true, 3: true, 7: true, 300: true, 301: true}, 0, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newDropScene()
			for second := range c.goneAt + 400 {
				if c.syns[second] {
					s.drop()
				}
				isReported := len(s.Problems()) > 0
				isMissed := !isReported && second >= c.from && second < c.until
				if isMissed || isReported && second >= c.goneAt {
					t.Fatalf("%s: after %d s, the problem is reported: %t", name, second, isReported)
				}
				time.Sleep(time.Second)
			}
		})
	}
}

func TestRejectionEndsWithItsCause(t *testing.T) {
	replaceServer := func(mode string) func(*dropScene) {
		return func(s *dropScene) {
			s.addPod("shop", "cart-1", "192.0.2.3", mode)
			s.Store.Remove("shop", "cart-0")
		}
	}
	for name, c := range map[string]struct {
		change func(*dropScene)
		want   int
	}{
		"nothing changes":        {func(*dropScene) {}, 1},
		"caller deleted":         {func(s *dropScene) { s.Store.Remove("shop", "web-0") }, 0},
		"server permissive":      {func(s *dropScene) { s.addPod("shop", "cart-0", "192.0.2.2", mtls.Permissive) }, 0},
		"strict replacement":     {replaceServer(mtls.Strict), 1},
		"permissive replacement": {replaceServer(mtls.Permissive), 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newDropScene()
			s.addPod("shop", "web-0", callerAddress, "")
			time.Sleep(time.Hour)
			s.drop()
			c.change(s)
			if got := s.Problems(); len(got) != c.want {
				t.Errorf("%s: got %v, want %d", name, got, c.want)
			}
		})
	}
}

func TestRejectionHidesTheOtherNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDropScene()
		s.addPod("bank", "pay-0", callerAddress, "")
		time.Sleep(time.Hour)
		s.drop()
		problems := diagnosis.Merge(s.Problems())
		for _, want := range []string{"bank/pay-0", "no sidecar", "the server is shop/StatefulSet/cart", "-n bank label statefulset/pay"} {
			if !strings.Contains(problems[0].String(), want) {
				t.Errorf("the first problem lacks %q: %s", want, problems[0])
			}
		}
		for namespace, foreign := range map[string][]string{"bank": {"shop", "cart"}, "shop": {"bank", "pay"}} {
			seen := fmt.Sprint(diagnosis.Restrict(problems, namespace))
			if !strings.Contains(seen, "kubectl -n "+namespace) || strings.Contains(seen, foreign[0]) || strings.Contains(seen, foreign[1]) {
				t.Errorf("namespace %s sees %s", namespace, seen)
			}
		}
	})
}
