package podrecord

import (
	"bytes"
	"fmt"
	"math/rand"
	"reflect"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"sigs.k8s.io/randfill"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
)

// anyPod returns a pod with random values in every field, and mostly valid ones in those that are
// read.
func anyPod(seed int64) *corev1.Pod {
	rnd := rand.New(rand.NewSource(int64(testseed.Offset()) + seed))
	pod := &corev1.Pod{}
	// A quantity has no exported fields, so it cannot be encoded.
	randfill.NewWithSeed(seed).NilChance(.3).NumElements(0, 3).MaxDepth(12).Funcs(
		func(t *metav1.Time, c randfill.Continue) { t.Time = time.Unix(c.Int63n(1<<33)-c.Int63n(2)<<32, 0) },
		func(t *metav1.MicroTime, c randfill.Continue) { t.Time = time.Unix(c.Int63n(1<<33), 0) },
		func(r *corev1.ResourceList, _ randfill.Continue) { *r = nil },
	).Fill(pod)
	pod.TypeMeta = metav1.TypeMeta{}
	maybe := func(values ...string) string { return values[rnd.Intn(len(values))] }
	tags := func(m map[string]string, values []string, keys ...string) map[string]string {
		for _, key := range keys {
			if rnd.Intn(2) == 0 {
				if m == nil {
					m = map[string]string{}
				}
				m[key] = maybe(values...)
			}
		}
		return m
	}
	pod.Labels = tags(pod.Labels, []string{"", "5d9", "z1"}, templateHashLabel, revisionHashLabel, rolloutsHashLabel, zoneLabel, regionLabel)
	pod.Annotations = tags(pod.Annotations, []string{"", "true", "false", "8080, x,9090", "50051=a.A,b.B;1=c", "a.A", "0"},
		annotations.GRPCPort, annotations.Services, annotations.Collect, metav1.InitialEventsAnnotationKey)
	pod.Annotations = tags(pod.Annotations, []string{"", "*", "a, *", "b,a,b", "b", "A,b", ",", "-"}, annotations.Export, annotations.Upstreams)
	pod.Annotations = tags(pod.Annotations, []string{"", "1", "2s", "off", "50%", "reset,unavailable", "x"},
		annotations.RetryOn, annotations.NumRetries, annotations.RetryBudget,
		annotations.MaxRequests, annotations.ConnectTimeout, annotations.Keepalive, annotations.OutlierDetection)
	pod.Annotations = tags(pod.Annotations, []string{"", "even", "auto", "zone", " node", "rack"}, annotations.Locality)
	for i := range pod.OwnerReferences {
		ref := &pod.OwnerReferences[i]
		ref.Kind, ref.Name = maybe("Node", "ReplicaSet", "", ref.Kind), maybe("a-5d9", ref.Name)
	}
	pod.Status.Phase = corev1.PodPhase(maybe("", "Running", "Failed", "Succeeded"))
	pod.Status.PodIP = maybe("", "192.0.2.1", "2001:db8::1", "x")
	for i := range pod.Status.PodIPs {
		pod.Status.PodIPs[i].IP = maybe("192.0.2.1", "2001:db8::1", "::ffff:192.0.2.9", "0.0.0.0", "x", "")
	}
	for i := range pod.Status.Conditions {
		c := &pod.Status.Conditions[i]
		c.Type = corev1.PodConditionType(maybe("Ready", string(c.Type)))
		c.Status = corev1.ConditionStatus(maybe("True", "False", "Unknown"))
	}
	for i := range pod.Status.ContainerStatuses {
		c := &pod.Status.ContainerStatuses[i]
		c.ImageID = maybe("", "docker.io/app@sha256:2", "sha256:1", "containerd://registry/app@sha256:3", c.ImageID)
	}
	always := corev1.ContainerRestartPolicyAlways
	for _, cs := range [][]corev1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range cs {
			if rnd.Intn(2) == 0 {
				cs[i].RestartPolicy = &always
			}
			for j := range cs[i].Ports {
				p := &cs[i].Ports[j]
				p.Name, p.Protocol = maybe("grpc", "grpc-a", "http", ""), corev1.Protocol(maybe("", "TCP", "UDP"))
				p.ContainerPort = int32(rnd.Intn(1<<18) - 1<<17)
			}
			for _, p := range []*corev1.Probe{cs[i].LivenessProbe, cs[i].ReadinessProbe, cs[i].StartupProbe} {
				if p != nil && p.GRPC != nil {
					p.GRPC.Port = int32(rnd.Intn(1<<18) - 1<<17)
					p.GRPC.Mode = new(corev1.GRPCProbeMode(maybe("TLS", "Plaintext", "")))
				}
			}
		}
	}
	return pod
}

// expectSame compares the decoded pod with the fields of the v1.Pod.
func expectSame(t *testing.T, got *Decoded, pod *corev1.Pod) {
	t.Helper()
	want := convertFields(pod)
	if !reflect.DeepEqual(got.Object.(*Pod), want.Object.(*Pod)) {
		t.Errorf("pod %+v\nnotes %q\nwant %+v\nnotes %q", got.Object.(*Pod).Pod, got.Object.(*Pod).Notes(), want.Object.(*Pod).Pod, want.Object.(*Pod).Notes())
	}
	if !reflect.DeepEqual(got.ObjectMeta, want.ObjectMeta) {
		t.Errorf("metadata %+v, want %+v", got.ObjectMeta, want.ObjectMeta)
	}
}

// convertFields builds the record from a v1.Pod's fields, as a reference for the custom decoder.
func convertFields(pod *corev1.Pod) *Decoded {
	f := &podFields{
		namespace: pod.Namespace, name: pod.Name, uid: string(pod.UID),
		created: pod.CreationTimestamp.UTC(), deleted: pod.DeletionTimestamp != nil,
		node: pod.Spec.NodeName, hostNetwork: pod.Spec.HostNetwork,
		phase: string(pod.Status.Phase), ip: pod.Status.PodIP,
	}
	for key, value := range pod.Labels {
		f.setLabel(key, value)
	}
	for key, value := range pod.Annotations {
		f.setAnnotation(key, value)
	}
	if ref := metav1.GetControllerOfNoCopy(pod); ref != nil {
		f.hasController = true
		f.controller.kind, f.controller.name, f.controller.uid = ref.Kind, ref.Name, string(ref.UID)
	}
	for _, ip := range pod.Status.PodIPs {
		f.ips = append(f.ips, ip.IP)
	}
	if i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady }); i >= 0 {
		f.ready = pod.Status.Conditions[i].Status == corev1.ConditionTrue
	}
	for _, status := range pod.Status.ContainerStatuses {
		f.images = append(f.images, status.ImageID)
	}
	containers := slices.Clone(pod.Spec.Containers)
	for _, c := range pod.Spec.InitContainers {
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			containers = append(containers, c)
		}
	}
	for _, c := range containers {
		for _, p := range c.Ports {
			f.addPort(p.Name, string(p.Protocol), p.ContainerPort)
		}
		for _, probe := range []*corev1.Probe{c.LivenessProbe, c.ReadinessProbe, c.StartupProbe} {
			if probe != nil && probe.GRPC != nil && (probe.GRPC.Mode == nil || *probe.GRPC.Mode != corev1.GRPCProbeModeTLS) {
				f.probedPorts = append(f.probedPorts, probe.GRPC.Port)
			}
		}
	}
	return newDecoded(f.record(), pod.ResourceVersion, pod.Annotations[metav1.InitialEventsAnnotationKey])
}

func TestDecodedPodIsTheConvertedPod(t *testing.T) {
	n := 2000
	if testing.Short() {
		n = 200
	}
	hinted, serving, owned, run, starting, exported := 0, 0, 0, 0, 0, 0
	for seed := range int64(n) {
		want := anyPod(seed)
		raw, err := want.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		got, err := decodePod(raw)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		// The record must not refer to the buffer, which is used again.
		for i := range raw {
			raw[i] = 0xff
		}
		expectSame(t, got, want)
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
		if len(got.Object.(*Pod).Hints) > 0 {
			hinted++
		}
		if got.Object.(*Pod).State != 0 {
			serving++
		}
		if got.Object.(*Pod).Workload.Kind != "Pod" {
			owned++
		}
		switch {
		case len(want.Status.ContainerStatuses) == 0:
		case got.Object.(*Pod).Images == "":
			starting++
		default:
			run++
		}
		if got.Object.(*Pod).Export != "" && got.Object.(*Pod).Export != nodecache.ExportNone {
			exported++
		}
	}
	if min(hinted, serving, owned, run, starting, exported) < n/50 {
		t.Errorf("of %d pods %d hinted, %d in the directory, %d owned, %d run, %d start, %d are exported: too few to tell", n, hinted, serving, owned, run, starting, exported)
	}
}

// decoders returns the decoders of client-go for lists and for the events of a watch.
func decoders(t *testing.T, mediaType string, gv schema.GroupVersion) (objects runtime.Decoder, events runtime.Decoder, encoder runtime.Encoder) {
	t.Helper()
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{corev1.AddToScheme, discoveryv1.AddToScheme} {
		if err := add(scheme); err != nil {
			t.Fatal(err)
		}
	}
	plain := serializer.NewCodecFactory(scheme).WithoutConversion()
	info, ok := runtime.SerializerInfoForMediaType(plain.SupportedMediaTypes(), mediaType)
	if !ok {
		t.Fatal(mediaType)
	}
	objects, events, _, err := runtime.NewClientNegotiator(Codecs{plain}, gv).StreamDecoder(mediaType, nil)
	if err != nil {
		t.Fatal(err)
	}
	return objects, events, plain.EncoderForVersion(info.Serializer, gv)
}

// watched returns the object that client-go decodes from an event of a watch.
func watched(t *testing.T, mediaType string, gv schema.GroupVersion, o runtime.Object) runtime.Object {
	t.Helper()
	objects, events, encoder := decoders(t, mediaType, gv)
	var raw, frame bytes.Buffer
	if err := encoder.Encode(o, &raw); err != nil {
		t.Fatal(err)
	}
	event := &metav1.WatchEvent{Type: "ADDED", Object: runtime.RawExtension{Raw: raw.Bytes()}}
	if mediaType == runtime.ContentTypeProtobuf {
		b, err := event.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		frame.Write(b)
	} else if err := encoder.Encode(event, &frame); err != nil {
		t.Fatal(err)
	}
	var got metav1.WatchEvent
	if _, _, err := events.Decode(frame.Bytes(), nil, &got); err != nil || got.Type != "ADDED" {
		t.Fatalf("event %q, %v", got.Type, err)
	}
	clear(frame.Bytes()) // client-go may read the next event before it decodes this one's object
	out, _, err := objects.Decode(got.Object.Raw, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	clear(got.Object.Raw) // the result must not keep the event in memory
	return out
}

func TestCodecsLeaveOtherObjectsAsTheyAre(t *testing.T) {
	port, name := int32(50051), "grpc"
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: "checkout", UID: "us", ResourceVersion: "7"},
		Spec:       corev1.ServiceSpec{ClusterIP: "192.0.2.1", Ports: []corev1.ServicePort{{Name: name, Port: port}}},
	}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "prod", Name: "checkout-1", UID: "ue", ResourceVersion: "8", Labels: map[string]string{discoveryv1.LabelServiceName: "checkout"}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &name, Port: &port}},
		Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{"192.0.2.2"}, TargetRef: &corev1.ObjectReference{Kind: "Pod", UID: "ua"}}},
	}
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "prod", UID: "un", Annotations: map[string]string{annotations.Collect: "false"}}}
	for _, mediaType := range []string{runtime.ContentTypeProtobuf, runtime.ContentTypeJSON} {
		t.Run(mediaType, func(t *testing.T) {
			if got := Reduce(watched(t, mediaType, corev1.SchemeGroupVersion, service)); !reflect.DeepEqual(got, Reduce(service)) {
				t.Errorf("Service %+v", got)
			}
			if got := Reduce(watched(t, mediaType, discoveryv1.SchemeGroupVersion, slice)); !reflect.DeepEqual(got, Reduce(slice)) {
				t.Errorf("EndpointSlice %+v", got)
			}
			if got := Reduce(watched(t, mediaType, corev1.SchemeGroupVersion, ns)); !reflect.DeepEqual(got, Reduce(ns)) {
				t.Errorf("Namespace %+v", got)
			}
			list := &discoveryv1.EndpointSliceList{ListMeta: metav1.ListMeta{ResourceVersion: "9"}, Items: []discoveryv1.EndpointSlice{*slice}}
			if got := watched(t, mediaType, discoveryv1.SchemeGroupVersion, list).(*discoveryv1.EndpointSliceList); len(got.Items) != 1 || got.ResourceVersion != "9" {
				t.Errorf("list %+v", got)
			}
		})
	}
}

// Go's encoder writes an empty image ID, and others leave the field out.
func TestContainerStatusWithoutAnImageID(t *testing.T) {
	field := func(number byte, value string) string { return string([]byte{number<<3 | 2, byte(len(value))}) + value }
	id := func(s string) string { return field(8, field(1, "app")+field(7, s)) }
	for _, status := range []string{
		"", field(8, ""), field(8, field(1, "app")), id("a@sha256:1"), id(""), id("a@sha256:2") + id("sha256:1"),
		id("a@sha256:2") + field(8, field(1, "b")), field(8, "") + id("a@sha256:2"), field(8, field(7, "x")+field(7, "y")),
		field(8, "\x38\x01") /* a number */, field(10, field(7, "init")), field(13, field(7, "debug")),
	} {
		raw := []byte(field(3, status))
		pod := &corev1.Pod{}
		wrong := pod.Unmarshal(raw) != nil
		got, err := decodePod(raw)
		if err != nil {
			t.Fatalf("%q: %v", raw, err)
		}
		if !wrong {
			expectSame(t, got, pod)
		} else if got.Object.(*Pod).Images != "" {
			t.Errorf("%q: images %q", raw, got.Object.(*Pod).Images)
		}
	}
}

func TestCodecsDecodeEventsAndLists(t *testing.T) {
	pod := podtest.TypicalPod(3)
	pod.ResourceVersion = "77"
	bookmark := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{ResourceVersion: "78", Annotations: map[string]string{metav1.InitialEventsAnnotationKey: "true"}}}
	gone := &metav1.Status{Status: "Failure", Reason: metav1.StatusReasonExpired, Code: 410}
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "prod"}}
	list := &corev1.PodList{ListMeta: metav1.ListMeta{ResourceVersion: "9", Continue: "more"}, Items: []corev1.Pod{*pod, *bookmark}}
	for _, mediaType := range []string{runtime.ContentTypeProtobuf, runtime.ContentTypeJSON} {
		t.Run(mediaType, func(t *testing.T) {
			objects, _, _ := decoders(t, mediaType, corev1.SchemeGroupVersion)
			through := func(o runtime.Object) runtime.Object {
				t.Helper()
				return watched(t, mediaType, corev1.SchemeGroupVersion, o)
			}
			want := convertFields(pod).Object
			if got := Reduce(through(pod)); !reflect.DeepEqual(got, want) {
				t.Errorf("pod %+v, want %+v", got, want)
			}
			if p, err := meta.Accessor(through(bookmark)); err != nil || p.GetResourceVersion() != "78" || p.GetAnnotations()[metav1.InitialEventsAnnotationKey] != "true" {
				t.Errorf("bookmark %+v, %v", p, err)
			}
			if st := through(gone).(*metav1.Status); st.Reason != metav1.StatusReasonExpired || st.Code != 410 {
				t.Errorf("status %+v", st)
			}
			if n := through(ns).(*corev1.Namespace); n.Name != "prod" {
				t.Errorf("namespace %+v", n)
			}
			l := through(list)
			items, err := meta.ExtractList(l)
			if m, _ := meta.ListAccessor(l); err != nil || len(items) != 2 || m.GetResourceVersion() != "9" || m.GetContinue() != "more" {
				t.Fatalf("list %+v, %v", l, err)
			}
			if got := Reduce(items[0]); !reflect.DeepEqual(got, want) {
				t.Errorf("pod of a list %+v, want %+v", got, want)
			}
			if c := l.DeepCopyObject(); !reflect.DeepEqual(c, l) {
				t.Errorf("copy %+v", c)
			}
			for _, raw := range []string{"", "k8s\x00", "k8s\x00\xff", "{", `{"kind":"Pod","apiVersion":"v1","spec":1}`, "k8s\x00\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x01\xff"} {
				if o, _, err := objects.Decode([]byte(raw), nil, nil); err == nil {
					t.Errorf("%q: no error, %T", raw, o)
				}
			}
		})
	}
}

// A list must still decode if one of its routes is invalid.
func TestRouteWithAnUnreadableSpecIsAnObject(t *testing.T) {
	const list = `{"kind":"HTTPRouteList","apiVersion":"gateway.networking.k8s.io/v1","metadata":{"resourceVersion":"5"},"items":[
		{"metadata":{"namespace":"a","name":"b","uid":"1"},"spec":{"rules":7}},
		{"metadata":{"namespace":"a","name":"c","uid":"2"},"spec":{"rules":[{}]}}]}`
	objects, _, _ := decoders(t, runtime.ContentTypeJSON, schema.GroupVersion{Group: gateway.Group, Version: "v1"})
	for text, want := range map[string]string{
		list: "2 1",
		`{"kind":"HTTPRoute","apiVersion":"gateway.networking.k8s.io/v1","metadata":{"name":"b"},"spec":{"rules":7}}`: "1 1",
	} {
		o, _, err := objects.Decode([]byte(text), nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		all, ok := o.(*DecodedList)
		if !ok {
			all = &DecodedList{Items: []*Decoded{o.(*Decoded)}}
		}
		unreadable := 0
		for _, d := range all.Items {
			if d.Object.(*Kept).Value.(*gateway.Object).Err != nil {
				unreadable++
			}
		}
		if got := fmt.Sprint(len(all.Items), " ", unreadable); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func TestEventWithoutObjectIsAnError(t *testing.T) {
	objects, events, _ := decoders(t, runtime.ContentTypeProtobuf, corev1.SchemeGroupVersion)
	for _, raw := range []string{"", "\x0a\x05ADDED", "\x0a\xff"} {
		var event metav1.WatchEvent
		_, _, err := events.Decode([]byte(raw), nil, &event)
		if err == nil {
			_, _, err = objects.Decode(event.Object.Raw, nil, nil)
		}
		if err == nil {
			t.Errorf("%q: no error", raw)
		}
	}
}

func FuzzDecodePod(f *testing.F) {
	for seed := range int64(4) {
		raw, err := anyPod(seed).Marshal()
		if err != nil {
			f.Fatal(err)
		}
		if len(raw) < 4096 {
			f.Add(raw)
		}
	}
	for _, pod := range []*corev1.Pod{{}, podtest.TypicalPod(1), podtest.ServingPod("a", "a1", "192.0.2.1")} {
		raw, err := pod.Marshal()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		_, _, _ = decodePods(raw)
		_, _ = decodePodList(raw)
		_, _, _ = decodePods(append([]byte("k8s\x00\x0a\x09\x0a\x02v1\x12\x03Pod"), raw...))
		got, err := decodePod(raw)
		want := &corev1.Pod{}
		// Each decoder refuses some invalid data that the other one skips.
		if err != nil || want.Unmarshal(raw) != nil {
			return
		}
		expectSame(t, got, want)
	})
}

func BenchmarkDecodePod(b *testing.B) {
	pod := podtest.TypicalPod(1)
	raw, err := pod.Marshal()
	if err != nil {
		b.Fatal(err)
	}
	b.Run("read", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			var f podFields
			var err error
			if f.readPod(message{rest: raw, err: &err}); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(len(raw)), "B/pod")
	})
	b.Run("record", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := decodePod(raw); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("v1.Pod", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			p := &corev1.Pod{}
			if err := p.Unmarshal(raw); err != nil {
				b.Fatal(err)
			}
			Convert(p)
		}
	})
}
