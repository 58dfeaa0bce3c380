package kube_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
)

func TestMissingPolicyAPIDisablesNoRulesUnlessTheCRDIsDeleted(t *testing.T) {
	const (
		list = `{"kind":"AuthorizationPolicyList","apiVersion":"policy.fingerpost.dev/v1alpha1","metadata":{"resourceVersion":"1"},
			"items":[{"kind":"AuthorizationPolicy","apiVersion":"policy.fingerpost.dev/v1alpha1",
			"metadata":{"namespace":"a","name":"p","uid":"1"},"spec":{"targetRefs":[{"kind":"Namespace"}]}}]}`
		notInstalled = "off: CRD not installed"
	)
	found, forbidden := stringOf("{}"), respondError(http.StatusForbidden, metav1.StatusReasonForbidden)
	deleted := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprintf(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"NotFound","code":404,"details":{"name":%q}}`,
			authz.CRDName)
	}
	for _, c := range []struct {
		name             string
		group, crd       http.HandlerFunc
		running, started string // the state of an agent that had the policy, and of a new one
	}{
		{"only a later version is served", found, forbidden, "could not find", "could not find"},
		{"no version is served", http.NotFound, found, "does not serve v1alpha1", "does not serve v1alpha1"},
		{"the CRD cannot be read", http.NotFound, respondError(500, metav1.StatusReasonInternalError), "failed to get", "failed to get"},
		{"the CRD is forbidden", http.NotFound, forbidden, "were not deleted", notInstalled},
		{"a proxy responds", http.NotFound, http.NotFound, "were not deleted", notInstalled},
		{"the CRD is deleted", http.NotFound, deleted, notInstalled, notInstalled},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				var isMissing atomic.Bool
				mux := http.NewServeMux()
				handle := func(path string, before, after http.HandlerFunc) {
					mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
						if isMissing.Load() {
							after(w, r)
						} else {
							before(w, r)
						}
					})
				}
				mux.Handle("/", newAPIServer(t))
				handle("/apis/"+authz.Group, found, c.group)
				handle(authz.CRDsPath+"/"+authz.CRDName, found, c.crd)
				handle(authz.PoliciesPath, func(w http.ResponseWriter, r *http.Request) {
					if r.FormValue("watch") == "" {
						stringOf(list)(w, r)
					} else { // makes the agent list again and again
						respondError(http.StatusUnprocessableEntity, metav1.StatusReasonInvalid)(w, r)
					}
				}, http.NotFound)
				front := serveHTTP(t, mux)
				start := func() *clusterFixture {
					x := newCluster(t, front.URL)
					x.src.SetDiscoverInterval(50 * time.Millisecond)
					run(t, x.src)
					return x
				}

				running := start()
				waitPolicies(t, running.src, "1 enforced")
				isMissing.Store(true)
				waitPolicies(t, running.src, c.running)
				eventually(t, func() string {
					if n := len(running.store.Policies().All()); (n == 0) != (c.running == notInstalled) {
						return fmt.Sprintf("the running agent has %d policies", n)
					}
					return ""
				})

				started := start()
				waitPolicies(t, started.src, c.started)
				if known := started.store.Policies().IsKnown(); known != (c.started == notInstalled) {
					t.Errorf("the new agent's policies are known: %t", known)
				}
			})
		})
	}
}
