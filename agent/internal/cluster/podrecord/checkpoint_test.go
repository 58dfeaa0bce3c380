package podrecord

import (
	"fmt"
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

// savedRecord returns a record with every field set.
func savedRecord(i int) *Pod {
	pod := podtest.ServingPod(fmt.Sprintf("p%05d", i), fmt.Sprintf("uid-of-pod-%05d", i), "192.0.2.1")
	pod.CreationTimestamp = metav1.NewTime(time.Unix(int64(1e9+i), 0))
	pod.Labels = map[string]string{templateHashLabel: "5d9", zoneLabel: "zone-1", regionLabel: "region-1"}
	pod.Spec.NodeName = fmt.Sprintf("node-%d", i%100)
	pod.Spec.HostNetwork = true
	pod.Status.PodIPs = append(pod.Status.PodIPs, corev1.PodIP{IP: "2001:db8::1"})
	pod.Annotations = map[string]string{
		annotations.GRPCPort: "50051,x", annotations.Services: "50052=pkg.A,pkg.B", annotations.Collect: "true", annotations.Export: "b,a,B", annotations.Locality: "auto",
		annotations.Peer:    "9642 sha256:" + strings.Repeat("5d", 32),
		annotations.RetryOn: "unavailable", annotations.OutlierDetection: "off", annotations.Keepalive: "x",
	}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", ImageID: "registry/app@sha256:" + pod.Name}}
	return Convert(pod)
}

func TestPodsSectionKeepsEveryField(t *testing.T) {
	off := podtest.ServingPod("off", "u-off", "192.0.2.9")
	off.Annotations = map[string]string{annotations.Collect: "false"}
	off.Status.Conditions = nil
	onNotReadyNode := podtest.ServingPod("node", "u-node", "192.0.2.8")
	podtest.MarkNodeNotReady(onNotReadyNode)
	in := []*Pod{savedRecord(1), savedRecord(2), Convert(off), Convert(onNotReadyNode)}
	out, err := Decode(Encode(in))
	if err != nil {
		t.Fatal(err)
	}
	if len(out) != len(in) {
		t.Fatalf("%d records", len(out))
	}
	for i := range in {
		if !out[i].IsEqual(in[i]) || out[i].template != in[i].template || out[i].location != in[i].location {
			t.Errorf("loaded %+v\n%+v, want %+v\n%+v", out[i], out[i].Pod, in[i], in[i].Pod)
		}
	}
	// A new field must be saved too: extend Encode or templateKey, and this list.
	var fields []string
	for _, typ := range []reflect.Type{reflect.TypeFor[Pod](), reflect.TypeFor[nodecache.Pod]()} {
		for i := range typ.NumField() {
			fields = append(fields, typ.Field(i).Name)
		}
	}
	if want := []string{
		"Pod", "template", "location",
		"UID", "Name", "Common", "Node", "Zone", "Created", "Reason", "Addr", "More", "State", "HostNetwork", "CollectOff", "CollectOn", "Unready", "NodeNotReady", "TLS",
		"AcceptsTunnels",
	}; !slices.Equal(fields, want) {
		t.Errorf("a record has %v, saved are %v", fields, want)
	}
}

func TestUnusedTemplatesAreRemoved(t *testing.T) {
	held := func() int {
		templates.mu.Lock()
		defer templates.mu.Unlock()
		return len(templates.byKey)
	}
	before := held()
	func() {
		var records []*Pod
		for i := range 100 {
			records = append(records, Convert(podtest.ServingPod(fmt.Sprint("forgotten-", i), fmt.Sprint("uid-of-forgotten-", i), "192.0.2.1")))
		}
		if held() < 100 {
			t.Fatalf("%d are held", held())
		}
		runtime.KeepAlive(records)
	}()
	rig.Eventually(t, 10*time.Second, func() error {
		runtime.GC()
		if n := held(); n > before {
			return fmt.Errorf("%d are held, there were %d", n, before)
		}
		return nil
	})
}

func TestDamagedPodsSectionIsAnError(t *testing.T) {
	good := Encode([]*Pod{savedRecord(1), savedRecord(2)})
	for end := range len(good) {
		if _, err := Decode(good[:end]); err == nil {
			t.Errorf("%d of %d bytes were decoded", end, len(good))
		}
	}
	if _, err := Decode(append(good, 0)); err == nil {
		t.Error("a byte too many was decoded")
	}
	for name, edit := range map[string]func(*Pod){
		"no uid":    func(r *Pod) { r.UID = "" },
		"no name":   func(r *Pod) { r.Name = "" },
		"namespace": func(r *Pod) { r.template = newTemplate(string(new(podFields).templateKey(nil))) },
		"address":   func(r *Pod) { r.Addr = netip.Addr{} },
		"state":     func(r *Pod) { r.State = 77 },
	} {
		r := savedRecord(1)
		edit(r)
		if out, err := Decode(Encode([]*Pod{r})); err == nil {
			t.Errorf("%s: decoded %+v", name, out[0])
		}
	}
	if _, err := Decode([]byte("x")); err == nil {
		t.Error("text was decoded")
	}
}

func FuzzPodsSection(f *testing.F) {
	data := Encode([]*Pod{savedRecord(1), Convert(podtest.ServingPod("a", "ua", "192.0.2.1"))})
	f.Add(data)
	f.Add(data[:len(data)/2])
	f.Fuzz(func(t *testing.T, data []byte) {
		records, err := Decode(data)
		if err != nil {
			return
		}
		if _, err := Decode(Encode(records)); err != nil {
			t.Fatal(err)
		}
	})
}

func BenchmarkPodsSection(b *testing.B) {
	in := make([]*Pod, 50_000)
	for i := range in {
		in[i] = Convert(podtest.TypicalPod(i))
	}
	data := Encode(in)
	b.Run("encode", func(b *testing.B) {
		b.ReportMetric(float64(len(data))/float64(len(in)), "B/pod")
		for b.Loop() {
			Encode(in)
		}
	})
	b.Run("decode", func(b *testing.B) {
		for b.Loop() {
			if _, err := Decode(data); err != nil {
				b.Fatal(err)
			}
		}
	})
}
