//go:build integration

package sources_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestSettingsWithoutEffectAreInEventsTheLogAndCheck(t *testing.T) {
	c := testbed.NewCluster(t)
	a := StartReporter(c, "n1")
	WaitReports(a, "on: writer")

	for _, id := range []string{"web-1-a", "web-1-b"} {
		p := testbed.NewPod(id, "", 50051)
		p.Annotations = map[string]string{"fingerpost.dev/max-request": "10", "fingerpost.dev/collect": "false"}
		c.Create(p, testbed.NextAddr())
	}
	for _, name := range []string{"cart", "stock"} {
		_, err := c.Client.CoreV1().Services(c.NS).Create(t.Context(), &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"fingerpost.dev/retry-on": "reset"}},
			Spec:       corev1.ServiceSpec{ClusterIP: "None", Selector: map[string]string{"app": name}},
		}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
	}
	patch := []byte(`{"metadata":{"annotations":{"fingerpost.dev/inject":"envoy"}}}`)
	if _, err := c.Client.CoreV1().Namespaces().Patch(t.Context(), c.NS, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	labels := map[string]string{"app": "api"}
	_, err := c.Client.AppsV1().Deployments(c.NS).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "api", Labels: map[string]string{"fingerpost.dev/mtls": "strict"}},
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app"}}},
			},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}

	const (
		ofNamespace = "fingerpost.dev/inject has no effect as an annotation: set it as a label"
		ofPod       = "unknown annotation fingerpost.dev/max-request has no effect; did you mean fingerpost.dev/max-requests?"
		ofService   = `annotation fingerpost.dev/retry-on: "reset" is ignored: the Service has a selector: set this annotation on its pods instead`
	)
	WaitEvents(c,
		"Warning AnnotationIgnored Namespace/"+c.NS+" x1: "+ofNamespace,
		"Warning AnnotationIgnored ReplicaSet/web-1 x1: "+ofPod,
		"Warning AnnotationIgnored Service/cart x1: "+ofService,
		"Warning AnnotationIgnored Service/stock x1: "+ofService)
	for _, text := range []string{ofNamespace, ofPod, "service=" + c.NS + "/cart", "service=" + c.NS + "/stock"} {
		a.WaitLogged(text)
	}

	var report preflight.Report
	if err := preflight.Cluster(t.Context(), &report, c.Config, "fingerpost"); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range report.Findings {
		if f.About == "labels and annotations" && strings.Contains(f.Found, c.NS) {
			got = append(got, f.Found)
		}
	}
	want := strings.Join([]string{
		"Namespace " + c.NS + ": " + ofNamespace,
		"Deployment " + c.NS + "/api: unknown label fingerpost.dev/mtls has no effect; did you mean fingerpost.dev/tls?",
		"Pod " + c.NS + "/web-1-a: " + ofPod,
		"Service " + c.NS + "/cart: " + ofService,
		"Service " + c.NS + "/stock: " + ofService,
	}, "\n")
	if got := strings.Join(got, "\n"); got != want {
		t.Errorf("check found:\n%s\nwant:\n%s", got, want)
	}
}
