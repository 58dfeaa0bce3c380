package webhook_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/webhook"
)

func newAPI(t *testing.T, handler http.HandlerFunc) *kubeclient.Client {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	api, err := kubeclient.New(&rest.Config{Host: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(api.Close)
	return api
}

func TestHandlerReviewsPodsWithTheirNamespace(t *testing.T) {
	handler := webhook.Handler(webhook.Options{
		API: newAPI(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/api/v1/namespaces/shop" {
				http.NotFound(w, r)
				return
			}
			fmt.Fprint(w, `{"metadata":{"name":"shop"}}`)
		}),
		Review: func(r *admissionv1.AdmissionRequest, ns *corev1.Namespace) (*admissionv1.AdmissionResponse, error) {
			if r.Resource.Resource == "invalid" {
				return nil, errors.New("invalid")
			}
			return &admissionv1.AdmissionResponse{UID: r.UID, Warnings: []string{ns.Name}}, nil
		},
	})
	review := func(version, resource, namespace string) string {
		return fmt.Sprintf(`{"apiVersion":"admission.k8s.io/%s","request":{"uid":"u","resource":{"resource":%q},"namespace":%q}}`,
			version, resource, namespace)
	}
	for _, tc := range []struct {
		name, method, body string
		code               int
		namespace          string // that Review gets
	}{
		{name: "pod", body: review("v1", "pods", "shop"), code: http.StatusOK, namespace: "shop"},
		{name: "workload", body: review("v1", "deployments", "missing"), code: http.StatusOK},
		{name: "unreadable namespace", body: review("v1", "pods", "missing"), code: http.StatusInternalServerError},
		{name: "failed review", body: review("v1", "invalid", "shop"), code: http.StatusInternalServerError},
		{name: "other version", body: review("v1beta1", "pods", "shop"), code: http.StatusBadRequest},
		{name: "no request", body: `{"apiVersion":"admission.k8s.io/v1"}`, code: http.StatusBadRequest},
		{name: "not JSON", body: "<", code: http.StatusBadRequest},
		{name: "GET", method: http.MethodGet, code: http.StatusMethodNotAllowed},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest(cmp.Or(tc.method, http.MethodPost), "/", strings.NewReader(tc.body)))
			if w.Code != tc.code {
				t.Fatalf("status %d, want %d: %s", w.Code, tc.code, w.Body)
			}
			if tc.code != http.StatusOK {
				return
			}
			var got admissionv1.AdmissionReview
			if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
				t.Fatal(err)
			}
			if got.Kind != "AdmissionReview" || got.Response.UID != "u" || got.Response.Warnings[0] != tc.namespace {
				t.Errorf("response %s", w.Body)
			}
		})
	}
}

func TestBundleIsWrittenOnlyIfItDiffers(t *testing.T) {
	const current, outdated = `{"caBundle":"bmV3"}`, `{"caBundle":"b2xk"}` // "new" and "old"
	for _, tc := range []struct {
		name                string
		code                int    // of reading the configuration
		second              string // the clientConfig of its second webhook
		wantWrite, wantFail bool
	}{
		{name: "current", code: http.StatusOK, second: current},
		{name: "outdated", code: http.StatusOK, second: outdated, wantWrite: true},
		{name: "not installed", code: http.StatusNotFound},
		{name: "no permission", code: http.StatusForbidden},
		{name: "API server fails", code: http.StatusInternalServerError, wantFail: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			written := make(chan string, 1)
			api := newAPI(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPatch {
					body, _ := io.ReadAll(r.Body)
					written <- string(body)
				}
				w.WriteHeader(tc.code)
				fmt.Fprintf(w, `{"webhooks":[{"name":"a","clientConfig":%s},{"name":"b","clientConfig":%s}]}`, current, tc.second)
			})
			err := webhook.PublishBundle(t.Context(), api, []byte("new"))
			if (err != nil) != tc.wantFail || (len(written) > 0) != tc.wantWrite {
				t.Fatalf("error %v, %d writes", err, len(written))
			}
			if tc.wantWrite {
				if body := <-written; strings.Count(body, current) != 2 {
					t.Errorf("wrote %s", body)
				}
			}
		})
	}
}
