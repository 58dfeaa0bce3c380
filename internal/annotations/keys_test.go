package annotations

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestMessagesNameTheFix(t *testing.T) {
	for _, c := range []struct {
		on                Place
		form              Form
		name, value, want string
	}{
		{OnPod, Annotation, "fingerpost.dev/max-request", "1", "did you mean fingerpost.dev/max-requests?"},
		{OnPod, Annotation, "fingerpost.dev/maxRequests", "1", "did you mean fingerpost.dev/max-requests?"},
		{OnPod, Annotation, "fingerpost.dev/RETRY_ON", "", "did you mean fingerpost.dev/retry-on?"},
		{OnPod, Annotation, "fingerpost.dev/keepalive", "", "did you mean fingerpost.dev/keepalive-interval?"},
		{OnPod, Annotation, "fingerpost.dev/cpu-limit", "", "did you mean fingerpost.dev/sidecar-cpu-limit?"},
		{OnPod, Annotation, "fingerpost.dev/timeout", "", "or timeouts.request in an HTTPRoute"},
		{OnRoute, Annotation, "fingerpost.dev/request-timeout", "", "or timeouts.request in an HTTPRoute"},
		{OnPod, Annotation, "fingerpost.dev/connection-timeout", "", "did you mean fingerpost.dev/connect-timeout?"},
		{OnPod, Annotation, "fingerpost.dev/mtls", "", "did you mean the label fingerpost.dev/tls?"},
		{OnPod, Annotation, "fingerpost.dev/colour", "", "unknown annotation fingerpost.dev/colour has no effect"},
		{OnWorkload, Annotation, "fingerpost.dev/retries", "", "did you mean fingerpost.dev/num-retries on the pod template?"},
		{OnNamespace, Label, "fingerpost.dev/injection", "", "did you mean fingerpost.dev/inject?"},
		{OnNamespace, Label, "fingerpost-injection", "", "did you mean fingerpost.dev/inject?"},
		{OnPod, Label, "fingerpost.io/inject", "", "did you mean fingerpost.dev/inject?"},
		{OnPod, Label, "fingerpots.dev/inject", "", "did you mean fingerpost.dev/inject?"},
		{OnPod, Label, "fingerpost/inject", "", "did you mean fingerpost.dev/inject?"},
		{OnPod, Label, "fingerpost-dev/inject", "", "did you mean fingerpost.dev/inject?"},
		{OnPod, Label, "fingerpost.dev.inject", "", "did you mean fingerpost.dev/inject?"},
		{OnPod, Label, "sidecar.fingerpost.dev/inject", "", "did you mean fingerpost.dev/inject?"},
		{OnWorkload, Annotation, "fingerpost.dev/inject", "envoy", "as an annotation: set it as a label"},
		{OnNamespace, Label, "fingerpost.dev/collect", "false", "as a label: set it as an annotation"},
		{OnService, Label, "fingerpost.dev/tls", "strict", "on the Service: move it to the pod template"},
		{OnPod, Annotation, BalanceHeadless, "true", "on the pod: move it to the Service"},
		{OnService, Annotation, BalanceHeadless, "yes", "must be one of true, false"},
		{OnNamespace, Label, "fingerpost.dev/tls", "Strict", "did you mean strict?"},
		{OnNamespace, Annotation, "fingerpost.dev/collect", "no", "must be one of true, false"},
		{OnNamespace, Annotation, Concurrency, "0", "must be an integer between 1 and 64"},
		{OnNamespace, Annotation, "fingerpost.dev/sidecar-memory-limit", "1GB", "such as 128Mi or 1Gi"},
		{OnPod, Annotation, "fingerpost.dev/sidecar-memory-request", "128m", "such as 128Mi or 1Gi"},
		{OnPod, Annotation, "fingerpost.dev/sidecar-cpu-request", "100M", "such as 100m or 2"},
		{OnPod, Annotation, "fingerpost.dev/sidecar-memory-limit", "1288490188800m", ""},

		{OnPod, Label, "fingerpost.dev/inject", "", ""},
		{OnWorkload, Annotation, "fingerpost.dev/inject-template", "envoy", ""},
		{OnPod, Annotation, "linkerd.io/inject", "", ""},
		{OnPod, Annotation, "checksum/fingerpost", "", ""},
		{OnPod, Label, "fingerpost.example.com/team", "", ""},
		{OnPod, Label, "fingerpost-connectivity", "", ""},
	} {
		if got := WhyIgnored(c.on, c.form, c.name, c.value); !strings.HasSuffix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s %s: got %q, want %q", c.form, c.name, got, c.want)
		}
	}
}

func TestEveryTypoOfEveryKeyIsCorrected(t *testing.T) {
	for _, k := range Keys {
		on := OnPod
		if k.On == OnService {
			on = OnService
		}
		for i := range len(k.Name) - 1 {
			n := k.Name
			for _, typo := range []string{n[:i] + n[i+1:], n[:i] + "q" + n[i:], n[:i] + n[i+1:i+2] + n[i:i+1] + n[i+2:]} {
				if got := WhyIgnored(on, k.Form, typo, ""); typo != n && !strings.HasSuffix(got, "did you mean "+n+"?") {
					t.Errorf("%s: got %q", typo, got)
				}
			}
		}
	}
}

func TestEveryAnnotationOfAServiceAppliesOrIsReported(t *testing.T) {
	for _, name := range Names() {
		if !slices.ContainsFunc(Keys, func(k Key) bool { return k.Name == name }) {
			t.Errorf("Keys lacks %s", name)
		}
	}
	for _, k := range Keys {
		for _, selector := range []map[string]string{nil, {"app": "cart"}} {
			s := &corev1.Service{Spec: corev1.ServiceSpec{Selector: selector}}
			s.Annotations = map[string]string{k.Name: "1s"}
			want := 1
			if k.Name == WaitForReady {
				want = 0
			}
			if got := CheckService(s); len(got) != want || want == 1 && !strings.Contains(got[0], k.Name) {
				t.Errorf("%s with selector %v: got %q", k.Name, selector, got)
			}
		}
	}
}

func TestOnlyAHeadlessServiceWithPodsAndAGRPCPortOptsIn(t *testing.T) {
	for want, change := range map[string]func(*corev1.ServiceSpec){
		"":                  func(*corev1.ServiceSpec) {},
		"only to headless":  func(s *corev1.ServiceSpec) { s.ClusterIP = "10.96.0.1" },
		"(clusterIP: None)": func(s *corev1.ServiceSpec) { s.ClusterIP, s.Type = "", corev1.ServiceTypeExternalName },
		"no selector":       func(s *corev1.ServiceSpec) { s.Selector = nil },
		"marked as gRPC":    func(s *corev1.ServiceSpec) { s.Ports[0].Name = "api" },
		"no port":           func(s *corev1.ServiceSpec) { s.Ports = nil },
	} {
		in := &corev1.Service{Spec: corev1.ServiceSpec{
			ClusterIP: corev1.ClusterIPNone, Selector: map[string]string{"app": "cart"}, Ports: []corev1.ServicePort{{Name: "grpc"}},
		}}
		in.Annotations = map[string]string{BalanceHeadless: "true"}
		change(&in.Spec)
		var s nodecache.KubeService
		got := strings.Join(ReadService(&s, in), "; ")
		if !strings.Contains(got, want) || s.BalancesPods != (want == "") || s.BalancesPods != (got == "") {
			t.Errorf("opted in: %t, with the warning %q; want %q", s.BalancesPods, got, want)
		}
	}
}

func TestWorkloadIsCheckedAtEveryLevel(t *testing.T) {
	var w Workload
	err := json.Unmarshal([]byte(`{
		"metadata": {"labels": {"fingerpost.dev/tls": "strict"}, "annotations": {"fingerpost.dev/locality": "zone", "fingerpost.dev/num-retries": "1"}},
		"spec": {"jobTemplate": {
			"metadata": {"labels": {"fingerpost.dev/inject": "envoy"}},
			"spec": {"template": {"metadata": {"annotations": {
				"fingerpost.dev/locality": "zone", "fingerpost.dev/num-retries": "2", "fingerpost.dev/services": "a.B",
				"fingerpost.dev/load-balancer": "hash:user", "fingerpost.dev/slow-start": "5s"}}}}}}}`), &w)
	want := []string{
		`annotation fingerpost.dev/slow-start: "5s" is ignored: ` + errSlowStartWithHash.Error(),
		"annotation fingerpost.dev/num-retries has no effect on the workload: move it to the pod template",
		"label fingerpost.dev/inject has no effect on the Job template: move it to the pod template",
	}
	if got := w.Check(); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestMessagesAboutKeysAreLimited(t *testing.T) {
	m := &metav1.ObjectMeta{Annotations: map[string]string{}}
	for i := range 1000 {
		m.Annotations[fmt.Sprint(prefix, i, strings.Repeat("x", 1000))] = ""
	}
	if got := CheckPod(m); len(got) != maxIgnored+1 || len(got[0]) > 400 {
		t.Errorf("got %d messages, the first of %d bytes", len(got), len(got[0]))
	}
}

func TestServiceMayCopyTheLabelsThatItSelects(t *testing.T) {
	s := &corev1.Service{Spec: corev1.ServiceSpec{Selector: map[string]string{prefix + "inject": "envoy"}}}
	s.Labels = map[string]string{prefix + "inject": "envoy", prefix + "tls": "strict"}
	if got := CheckService(s); len(got) != 1 || !strings.Contains(got[0], "fingerpost.dev/tls has no effect on the Service") {
		t.Errorf("got %q, want only a message about the label that is not in the selector", got)
	}
}
