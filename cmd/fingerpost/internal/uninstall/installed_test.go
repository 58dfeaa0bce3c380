//go:build integration

package uninstall_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// atRunTime holds the objects that agents, the controller and Helm create at run time.
const atRunTime = `
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: fingerpost-reports, namespace: fingerpost}
---
apiVersion: v1
kind: Secret
metadata: {name: fingerpost-ca, namespace: fingerpost}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: fingerpost-ca, namespace: shop}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-root-ca.crt, namespace: fingerpost}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: fingerpost-controller, namespace: fingerpost, labels: {app.kubernetes.io/part-of: fingerpost}}
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec: {containers: [{name: controller, image: "fingerpost:kind"}]}
---
apiVersion: v1
kind: Namespace
metadata: {name: fingerpost-test, labels: {app.kubernetes.io/part-of: fingerpost, app.kubernetes.io/managed-by: fingerpost-test}}
---
apiVersion: v1
kind: Pod
metadata: {name: server, namespace: fingerpost-test}
spec: {nodeName: one, containers: [{name: test, image: "fingerpost:kind"}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: fingerpost-inject, labels: {app.kubernetes.io/part-of: fingerpost}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.view.fingerpost.dev, labels: {app.kubernetes.io/part-of: fingerpost}}
spec:
  group: view.fingerpost.dev
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {name: fingerpost-controller, namespace: fingerpost}
`

// foreign holds users' objects, which must be kept.
const foreign = `
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {fingerpost.dev/inject: envoy}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cart, namespace: shop, labels: {fingerpost.dev/inject: envoy}}
spec:
  selector: {matchLabels: {app: cart}}
  template:
    metadata: {labels: {app: cart}}
    spec: {containers: [{name: cart, image: cart}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: cart-7d4f-x
  namespace: shop
  labels: {pod-template-hash: 7d4f}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-7d4f, uid: u, controller: true}]
spec:
  nodeName: one
  initContainers: [{name: fingerpost-envoy, image: envoy, restartPolicy: Always}]
  containers: [{name: cart, image: cart}]
  volumes: [{name: fingerpost-sockets, hostPath: {path: /run/fingerpost}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shop}
`

// installForeign creates the users' objects and deletes them when the test ends.
func (c *cluster) installForeign() {
	c.t.Helper()
	c.apply(foreign)
	c.t.Cleanup(func() {
		ctx := context.Background()
		_ = c.Client.AppsV1().Deployments("shop").Delete(ctx, "cart", metav1.DeleteOptions{})
		if err := c.Client.CoreV1().Namespaces().Delete(ctx, "shop", metav1.DeleteOptions{}); err != nil {
			c.t.Error(err)
		}
		rig.Eventually(c.t, time.Minute, func() error {
			_, err := c.Client.CoreV1().Namespaces().Get(ctx, "shop", metav1.GetOptions{})
			if err == nil {
				return context.DeadlineExceeded
			}
			return nil
		})
	})
}

// checkForeign checks that the users' objects are unchanged.
func (c *cluster) checkForeign() {
	c.t.Helper()
	d, err := c.Client.AppsV1().Deployments("shop").Get(c.t.Context(), "cart", metav1.GetOptions{})
	if err != nil || d.Generation != 1 || d.Labels["fingerpost.dev/inject"] != "envoy" {
		c.t.Errorf("Deployment cart: %v, %v", d, err)
	}
	for _, get := range []func() error{
		func() error {
			_, err := c.Client.CoreV1().Pods("shop").Get(c.t.Context(), "cart-7d4f-x", metav1.GetOptions{})
			return err
		},
		func() error {
			_, err := c.Client.CoreV1().ConfigMaps("shop").Get(c.t.Context(), "settings", metav1.GetOptions{})
			return err
		},
	} {
		if err := get(); err != nil {
			c.t.Error(err)
		}
	}
}

// helmRelease returns a release Secret in Helm's format.
func helmRelease(t *testing.T, chart string) *corev1.Secret {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if _, err := w.Write([]byte(`{"name":"fp","chart":{"metadata":{"name":"` + chart + `"}}}`)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "sh.helm.release.v1." + chart + ".v1", Namespace: agents, Labels: map[string]string{"owner": "helm", "name": chart}},
		Type:       "helm.sh/release.v1",
		Data:       map[string][]byte{"release": []byte(base64.StdEncoding.EncodeToString(packed.Bytes()))},
	}
}

func (c *cluster) createSecret(s *corev1.Secret) {
	c.t.Helper()
	if _, err := c.Client.CoreV1().Secrets(s.Namespace).Create(c.t.Context(), s, metav1.CreateOptions{}); err != nil {
		c.t.Fatal(err)
	}
}
