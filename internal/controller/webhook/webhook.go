// Package webhook is the mutating admission webhook for sidecar injection, for clusters without
// MutatingAdmissionPolicies. Package injection defines what is injected.
//
//	API server ── AdmissionReview ──▶ webhook ── JSON patch or denial ──▶ API server
package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// maxReview is the maximum request size in bytes. The API server accepts objects of up to 3 MB.
const maxReview = 16 << 20

// Options configure the webhook.
type Options struct {
	// API reads the namespaces of new pods. It is required.
	API *kubeclient.Client
	// Namespaces is used if API fails. It may be nil.
	Namespaces *NamespaceCache
	// Review decides a request. The namespace is empty unless the request is for a pod. It is required.
	Review func(*admissionv1.AdmissionRequest, *corev1.Namespace) (*admissionv1.AdmissionResponse, error)
	// Log may be nil.
	Log *slog.Logger
}

// Handler returns the webhook's HTTP handler. It is safe for concurrent use.
func Handler(o Options) http.Handler {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			w.Header().Set("Allow", http.MethodPost)
			http.Error(w, "method not allowed: POST an AdmissionReview", http.StatusMethodNotAllowed)
			return
		}
		request, err := readRequest(w, r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		response, err := o.respond(r.Context(), request)
		if err != nil {
			// The API server applies the webhook's failure policy.
			o.Log.Error("injection failed", "resource", request.Resource.Resource, "namespace", request.Namespace, "name", request.Name, "error", err)
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		review := admissionv1.AdmissionReview{TypeMeta: metav1.TypeMeta{APIVersion: admissionv1.SchemeGroupVersion.String(), Kind: "AdmissionReview"}, Response: response}
		if err := json.NewEncoder(w).Encode(review); err != nil {
			o.Log.Debug("failed to write the admission response", "error", err)
		}
	})
}

func readRequest(w http.ResponseWriter, r *http.Request) (*admissionv1.AdmissionRequest, error) {
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxReview))
	if err != nil {
		return nil, fmt.Errorf("failed to read the AdmissionReview: %w", err)
	}
	var review admissionv1.AdmissionReview
	if err := json.Unmarshal(text, &review); err != nil {
		return nil, fmt.Errorf("failed to read the AdmissionReview: %w", err)
	}
	if review.Request == nil || review.APIVersion != admissionv1.SchemeGroupVersion.String() {
		return nil, errors.New("request body is not an AdmissionReview request of version " + admissionv1.SchemeGroupVersion.String())
	}
	return review.Request, nil
}

func (o *Options) respond(ctx context.Context, request *admissionv1.AdmissionRequest) (*admissionv1.AdmissionResponse, error) {
	if request.Resource.Resource != "pods" {
		return o.Review(request, &corev1.Namespace{})
	}
	ns, err := o.readNamespace(ctx, request.Namespace)
	if err != nil {
		return nil, err
	}
	return o.Review(request, ns)
}

const configurationPath = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/" + protocol.WebhookName

// PublishBundle sets the webhook configuration's caBundle to a PEM bundle. It does nothing if the configuration does
// not exist.
func PublishBundle(ctx context.Context, api *kubeclient.Client, bundle []byte) error {
	type clientConfig struct {
		CABundle []byte `json:"caBundle"`
	}
	type webhook struct {
		Name         string       `json:"name"`
		ClientConfig clientConfig `json:"clientConfig"`
	}
	var configuration struct{ Webhooks []webhook }
	err := api.Get(ctx, configurationPath, &configuration)
	switch kubeclient.Code(err) {
	case http.StatusNotFound, http.StatusForbidden: // the chart grants read permission only together with the configuration
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to read the webhook configuration: %w", err)
	}
	changed := false
	for i := range configuration.Webhooks {
		c := &configuration.Webhooks[i].ClientConfig
		changed = changed || !bytes.Equal(c.CABundle, bundle)
		c.CABundle = bundle
	}
	if !changed {
		return nil
	}
	err = api.Apply(ctx, configurationPath, protocol.ControllerName, map[string]any{
		"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
		"metadata": map[string]string{"name": protocol.WebhookName}, "webhooks": configuration.Webhooks,
	})
	if err != nil {
		return fmt.Errorf("failed to publish the CA to the webhook configuration: %w", err)
	}
	return nil
}
