package podrecord

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unique"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

var longText = strings.Repeat("x", 100_000)

var invalidOwners = []metav1.OwnerReference{
	{Kind: "ReplicaSet", Name: "job$(id)-7d9c5", UID: "u"},
	{Kind: "StatefulSet", Name: "--all", UID: "u"},
	{Kind: "StatefulSet", Name: "a b", UID: "u"},
	{Kind: "StatefulSet", Name: "a/b", UID: "u"},
	{Kind: "StatefulSet", Name: "*", UID: "u"},
	{Kind: "StatefulSet", Name: "a\n", UID: "u"},
	{Kind: "StatefulSet", Name: "\u0441art", UID: "u"},
	{Kind: "StatefulSet", Name: longText[:254], UID: "u"},
	{Kind: "Pod", Name: "`id`", UID: "u"},
	{Kind: "Deployment/cart", Name: "a", UID: "u"},
	{Kind: "*", Name: "a", UID: "u"},
	{Kind: longText[:64], Name: "a", UID: "u"},
	{Kind: "StatefulSet", Name: "a", UID: types.UID(longText)},
	{Kind: "StatefulSet", Name: "a", UID: "\xff"},
}

func podOwnedBy(name string, owner metav1.OwnerReference) *corev1.Pod {
	pod := podtest.ServingPod(name, "uid-"+name, "192.0.2.1")
	owner.Controller = new(true)
	pod.OwnerReferences = []metav1.OwnerReference{owner}
	pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}}
	return pod
}

func TestPodWithAnInvalidControllerIsItsOwnWorkload(t *testing.T) {
	for i, owner := range invalidOwners {
		pod := podOwnedBy("web", owner)
		r := Convert(pod)
		got := []string{r.Workload.String(), r.OwnerName, authz.WorkloadOf(&r.Pod), dependents.Workload(pod).String()}
		if slices.ContainsFunc(got, func(s string) bool { return s != "Pod/web" }) || r.Owner.UID != r.UID || r.Adopter != "" {
			t.Errorf("owner %d: the workloads are %.40q, the owner is %.40q, and the adopter %.40q", i, got, r.Owner, r.Adopter)
		}
		if !slices.Equal(r.Notes(), []string{noteInvalidOwner}) {
			t.Errorf("owner %d: the notes are %q", i, r.Notes())
		}
	}
}

func TestUnusualControllersKeepTheirWorkloads(t *testing.T) {
	for _, workload := range []string{
		"StrimziPodSet/my.cluster-kafka", "My-Kind2/0", "Machine/system:VM_1", longText[:63] + "/" + longText[:253],
	} {
		kind, name, _ := strings.Cut(workload, "/")
		pod := podOwnedBy("web", metav1.OwnerReference{Kind: kind, Name: name, UID: "site/1"})
		r := Convert(pod)
		got := []string{r.Workload.String(), authz.WorkloadOf(&r.Pod), dependents.Workload(pod).String()}
		if slices.ContainsFunc(got, func(s string) bool { return s != workload }) || len(r.Notes()) > 0 {
			t.Errorf("%s has the workloads %q, and the notes %q", workload, got, r.Notes())
		}
	}
}

func TestInvalidControllerDoesNotRemoveTheOriginsPolicies(t *testing.T) {
	pod := originPod{"cart-7d9c5f6b8-x7k2p", "cart-7d9c5f6b8-", "ReplicaSet/$(id)", nil}.record(t)
	if got := authz.WorkloadOf(&pod.Pod); got != "Deployment/cart" {
		t.Errorf("the pod belongs to %s", got)
	}
}

func TestInvalidGenerateNameIsNoOrigin(t *testing.T) {
	pod := originPod{name: "web", generateName: "$(id)-7d9c5f6b8-"}.record(t)
	if pod.Origin != "Pod/web" || len(pod.PossibleOrigins) > 0 {
		t.Errorf("the origin is %s, or one of %q", pod.Origin, pod.PossibleOrigins)
	}
}

// convertUnchecked converts a pod as v0.5.0 does.
func convertUnchecked(t *testing.T, pod *corev1.Pod) *Pod {
	t.Helper()
	raw, err := pod.Marshal()
	var f podFields
	f.readPod(message{rest: raw, err: &err})
	if err != nil {
		t.Fatal(err)
	}
	return newPod(templates.get(f.templateKey(nil)), unique.Make(location{}), f.uid, f.name)
}

func TestInvalidControllersOfEarlierReleasesAreNotKept(t *testing.T) {
	for i, owner := range invalidOwners {
		withTLS, plain := podOwnedBy("web-0", owner), podOwnedBy("web-1", owner)
		plain.Spec.Containers[0].Ports = nil
		withTLS.Annotations = map[string]string{annotations.GRPCPort: "7070"}
		withTLS.Status.ContainerStatuses = []corev1.ContainerStatus{{ImageID: "sha256:a"}}
		data := Encode([]*Pod{convertUnchecked(t, withTLS), convertUnchecked(t, plain)})
		if _, err := Decode(data); err == nil {
			t.Errorf("owner %d: the checkpoint was accepted", i)
		}
	}
}

func TestImageIDsAreBounded(t *testing.T) {
	imagesOf := func(ids ...string) string {
		pod := &corev1.Pod{}
		for _, id := range ids {
			pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses, corev1.ContainerStatus{ImageID: id})
		}
		return Convert(pod).Images
	}
	seen := map[string]bool{"": true}
	for _, id := range []string{longText, longText + "y", "\xff", "a\nb"} {
		got := imagesOf(id)
		if seen[got] || len(got) > 100 || fmt.Sprintf("%+q", got) != `"`+got+`"` {
			t.Errorf("%.20q became %.100q", id, got)
		}
		seen[got] = true
	}
	if got := strings.Fields(imagesOf(slices.Repeat([]string{"sha256:a"}, 10_000)...)); len(got) != maxImages {
		t.Errorf("%d images are kept", len(got))
	}
}

func TestInvalidZoneAndTargetOfAnEndpointAreDropped(t *testing.T) {
	convert := func(zone, uid string) any {
		return ConvertEndpointSlice(&discoveryv1.EndpointSlice{Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{"192.0.2.1"},
			Zone:      &zone,
			TargetRef: &corev1.ObjectReference{UID: types.UID(uid)},
		}}}).Endpoints
	}
	for _, text := range []string{longText, "\xff", "a\x1b[2J"} {
		if got := convert(text, text); !reflect.DeepEqual(got, convert("", "")) {
			t.Errorf("%.20q is kept", text)
		}
	}
}
