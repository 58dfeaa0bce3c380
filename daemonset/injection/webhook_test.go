//go:build integration

package injection_test

import (
	"context"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/controller/webhook"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

const agentsNamespace = "fingerpost"

// serveWebhook starts the webhook and registers it with the API server. It also returns a request counter.
func serveWebhook(t *testing.T, s *harness.APIServer, failure admissionv1.FailurePolicyType) (*httptest.Server, *atomic.Int32) {
	t.Helper()
	api, err := kubeclient.New(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(api.Close)
	requests := &atomic.Int32{}
	mux := http.NewServeMux()
	handler := webhook.Handler(webhook.Options{API: api, Review: injection.Options{}.Review})
	mux.HandleFunc(protocol.InjectPath, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		handler.ServeHTTP(w, r)
	})
	server := httptest.NewTLSServer(mux)
	t.Cleanup(server.Close)
	bundle := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := webhook.PublishBundle(t.Context(), api, bundle); err != nil {
		t.Errorf("without a configuration: %v", err)
	}
	configuration := injection.Webhook(admissionv1.WebhookClientConfig{URL: new(server.URL + protocol.InjectPath)}, agentsNamespace, failure)
	client := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations()
	if _, err := client.Create(t.Context(), configuration, metav1.CreateOptions{FieldValidation: metav1.FieldValidationStrict}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := client.Delete(context.Background(), injection.WebhookName, metav1.DeleteOptions{}); err != nil {
			t.Error(err)
		}
	})
	for range 2 { // the second call is a no-op
		if err := webhook.PublishBundle(t.Context(), api, bundle); err != nil {
			t.Fatal(err)
		}
	}
	return server, requests
}

// waitForWebhook waits until the API server calls the webhook.
func waitForWebhook(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	rig.Eventually(t, time.Minute, func() error {
		p, err := dryRun(s, ns, pod(injection.Envoy, nil))
		if err == nil && !injection.Injected(p) {
			return fmt.Errorf("the pod is not injected")
		}
		return err
	})
}

// Kubernetes before 1.36 has no MutatingAdmissionPolicies, so the webhook must provide the same behavior.
func TestWebhookInjectsOnOlderClusters(t *testing.T) {
	s := harness.StartAPIServerWith(t, "--emulated-version=1.34")
	// kubectl apply installs the validating policies.
	create(t, s, func(kind string) bool { return strings.HasPrefix(kind, "Validating") })
	server, requests := serveWebhook(t, s, admissionv1.Ignore)
	ns := s.Namespace(t)
	waitForWebhook(t, s, ns)

	t.Run("pods", func(t *testing.T) { checkPods(t, s, ns) })
	t.Run("refusals", func(t *testing.T) { checkRefusals(t, s, ns) })
	t.Run("mesh namespaces", func(t *testing.T) { checkMeshNamespaces(t, s, s.Namespace(t)) })
	t.Run("namespaces", func(t *testing.T) { checkNamespaces(t, s, s.Namespace(t)) })
	t.Run("resources", func(t *testing.T) { checkResources(t, s, s.Namespace(t)) })
	t.Run("LimitRange", func(t *testing.T) { checkLowLimitRange(t, s, s.Namespace(t)) })
	t.Run("concurrency", func(t *testing.T) { checkConcurrency(t, s, s.Namespace(t)) })
	t.Run("generated pods", func(t *testing.T) { checkGeneratedPods(t, s, ns) })
	t.Run("TLS", func(t *testing.T) { checkTLS(t, s, s.Namespace(t)) })
	t.Run("workloads", func(t *testing.T) {
		ns := create(t, s, func(kind string) bool { return strings.HasPrefix(kind, "Validating") })
		checkLabelsOfWorkloads(t, s, ns)
		checkTLSLabelOfWorkloads(t, s, ns)
		checkOwnedWorkloads(t, s, ns)
		checkAppliedAgain(t, s, ns)
		checkRollback(t, s, ns)
		checkArgoRollouts(t, s, ns)
	})
	t.Run("pods of others", func(t *testing.T) {
		if _, err := s.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: agentsNamespace}}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		before := requests.Load()
		for _, c := range []struct {
			namespace string
			pod       *corev1.Pod
		}{
			{ns, restrictedPod(nil)},
			{ns, pod(injection.Never, nil)},
			{metav1.NamespaceSystem, pod(injection.Envoy, nil)},
			{agentsNamespace, pod(injection.Envoy, nil)},
			{ns, pod(injection.Envoy, func(p *corev1.Pod) {
				p.Annotations["kubernetes.io/config.mirror"] = "x"
				p.Spec.NodeName = "n1"
			})},
		} {
			if p, err := dryRun(s, c.namespace, c.pod); err != nil || injection.Injected(p) {
				t.Errorf("a pod in %s with labels %v: %v, injected %t", c.namespace, c.pod.Labels, err, err == nil && injection.Injected(p))
			}
		}
		if n := requests.Load() - before; n != 0 {
			t.Errorf("the webhook was called %d times", n)
		}
	})
	t.Run("without the controller", func(t *testing.T) {
		server.Close()
		if p, err := dryRun(s, ns, pod(injection.Envoy, nil)); err != nil || injection.Injected(p) {
			t.Errorf("with Ignore: %v", err)
		}
		client := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations()
		c, err := client.Get(t.Context(), injection.WebhookName, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for i := range c.Webhooks {
			c.Webhooks[i].FailurePolicy = new(admissionv1.Fail)
		}
		if _, err := client.Update(t.Context(), c, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		rig.Eventually(t, time.Minute, func() error {
			if _, err := dryRun(s, ns, pod(injection.Envoy, nil)); err == nil || !strings.Contains(err.Error(), "failed calling webhook") {
				return fmt.Errorf("with Fail: %v", err)
			}
			return nil
		})
		for _, other := range []*corev1.Pod{restrictedPod(nil), pod(injection.Never, nil)} {
			if _, err := dryRun(s, ns, other); err != nil {
				t.Errorf("a pod with labels %v: %v", other.Labels, err)
			}
		}
	})
}

func TestPodsAreInjectedOnceByPolicyAndWebhook(t *testing.T) {
	s := harness.SharedAPIServer(t)
	_, requests := serveWebhook(t, s, admissionv1.Fail)
	waitForWebhook(t, s, s.Namespace(t))
	ns := install(t, s)
	// Until the policy is active, the webhook injects the pods.
	rig.Eventually(t, time.Minute, func() error {
		before := requests.Load()
		p, err := dryRun(s, ns, pod(injection.Envoy, nil))
		if err != nil {
			return err
		}
		if len(p.Spec.InitContainers) != 1 || len(p.Spec.Volumes) != 1 {
			t.Fatalf("%d init containers, %d volumes", len(p.Spec.InitContainers), len(p.Spec.Volumes))
		}
		if n := requests.Load() - before; n != 0 {
			return fmt.Errorf("the webhook was called %d times", n)
		}
		return nil
	})
}

func TestWebhookReportsInvalidRequests(t *testing.T) {
	s := harness.SharedAPIServer(t)
	api, err := kubeclient.New(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	handler := webhook.Handler(webhook.Options{API: api, Review: injection.Options{}.Review})
	review := func(namespace, object string) string {
		return fmt.Sprintf(`{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","request":{"uid":"1","resource":{"version":"v1","resource":"pods"},"namespace":%q,"object":%s}}`, namespace, object)
	}
	for _, c := range []struct {
		method, body string
		code         int
		want         string
	}{
		{http.MethodGet, "", http.StatusMethodNotAllowed, "POST an AdmissionReview"},
		{http.MethodPost, "text", http.StatusBadRequest, "failed to read the AdmissionReview"},
		{http.MethodPost, `{"apiVersion":"admission.k8s.io/v1beta1","request":{}}`, http.StatusBadRequest, "not an AdmissionReview request"},
		{http.MethodPost, review("none", "{}"), http.StatusInternalServerError, "read namespace none"},
		{http.MethodPost, review("default", `{"spec":{"containers":"x"}}`), http.StatusInternalServerError, "failed to decode pod"},
		{http.MethodPost, review("default", `{"spec":{"containers":[{"name":"a"}]}}`), http.StatusOK, `"allowed":true`},
	} {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest(c.method, protocol.InjectPath, strings.NewReader(c.body)))
		if w.Code != c.code || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %s: %d %s, want %d %s", c.method, c.body, w.Code, w.Body, c.code, c.want)
		}
	}
}
