package uninstall

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// prepareNamespace creates the namespace for the pods that clean nodes, and their service account, where an
// incomplete removal has deleted them.
func (u *uninstaller) prepareNamespace(ctx context.Context) error {
	path := namespaceKind.path("v1", "") + "/" + u.Namespace
	var ns corev1.Namespace
	missing, err := u.wait(ctx, func() (bool, error) {
		ns = corev1.Namespace{}
		err := u.api.Get(ctx, path, &ns)
		if kubeclient.Code(err) == http.StatusNotFound {
			return true, nil
		}
		return err == nil && ns.DeletionTimestamp == nil, err
	})
	switch {
	case err != nil:
		return err
	case !missing:
		return fmt.Errorf("the namespace %s is being deleted for more than %v%s; run the same command again once it is gone", u.Namespace, u.Timeout, whyNamespaceStays(&ns))
	}
	labels := map[string]string{protocol.PartOfLabel: protocol.PartOf}
	for _, o := range []struct {
		path   string
		object any
	}{
		{namespaceKind.path("v1", ""), &corev1.Namespace{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"},
			ObjectMeta: metav1.ObjectMeta{Name: u.Namespace, Labels: map[string]string{protocol.PartOfLabel: protocol.PartOf, "pod-security.kubernetes.io/enforce": "privileged"}},
		}},
		{accountKind.path("v1", u.Namespace), &corev1.ServiceAccount{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "ServiceAccount"},
			ObjectMeta: metav1.ObjectMeta{Name: account, Labels: labels},
		}},
	} {
		if err := u.api.Send(ctx, http.MethodPost, o.path, nil, o.object, nil); err != nil && kubeclient.Code(err) != http.StatusConflict {
			return err
		}
	}
	return nil
}

// removeHelmRelease deletes the Secrets in which Helm keeps the releases of the chart.
func (u *uninstaller) removeHelmRelease(ctx context.Context) error {
	var releases []object
	err := kubeclient.Each(ctx, u.api, secretKind.path("v1", u.Namespace), "owner=helm", func(s *corev1.Secret) {
		if chartOf(s.Data["release"]) == "fingerpost" {
			releases = append(releases, object{Metadata: s.ObjectMeta, kind: &secretKind, version: "v1"})
		}
	})
	for _, r := range releases {
		if err == nil {
			err = u.delete(ctx, &r)
		}
	}
	u.releases = releases
	return err
}

// chartOf returns the name of a release's chart. Helm encodes a release as base64 of compressed JSON. The name is
// empty if it cannot be read.
func chartOf(release []byte) string {
	const maxRelease = 64 << 20
	text, err := base64.StdEncoding.DecodeString(string(release))
	if err != nil {
		return ""
	}
	unpacked, err := gzip.NewReader(bytes.NewReader(text))
	if err != nil {
		return ""
	}
	var r struct {
		Chart struct{ Metadata struct{ Name string } }
	}
	if err := json.NewDecoder(io.LimitReader(unpacked, maxRelease)).Decode(&r); err != nil {
		return ""
	}
	return r.Chart.Metadata.Name
}

var (
	secretKind  = kind{Kind: "Secret", version: "v1", resource: "secrets"}
	accountKind = kind{Kind: "ServiceAccount", version: "v1", resource: "serviceaccounts"}
)

// contents are the kinds that show that others use a namespace.
var contents = []kind{
	podKind, secretKind, accountKind,
	{Kind: "ConfigMap", version: "v1", resource: "configmaps"},
	{Kind: "Service", version: "v1", resource: "services"},
	{Kind: "PersistentVolumeClaim", version: "v1", resource: "persistentvolumeclaims"},
	{Kind: "Deployment", group: "apps", version: "v1", resource: "deployments"},
	{Kind: "StatefulSet", group: "apps", version: "v1", resource: "statefulsets"},
	{Kind: "DaemonSet", group: "apps", version: "v1", resource: "daemonsets"},
	{Kind: "CronJob", group: "batch", version: "v1", resource: "cronjobs"},
	{Kind: "Job", group: "batch", version: "v1", resource: "jobs"},
	{Kind: "Ingress", group: "networking.k8s.io", version: "v1", resource: "ingresses"},
	{Kind: "RoleBinding", group: rbacGroup, version: "v1", resource: "rolebindings"},
	{Kind: "Role", group: rbacGroup, version: "v1", resource: "roles"},
}

// removeNamespace deletes the agents' namespace if it was made for them and has nothing of others.
func (u *uninstaller) removeNamespace(ctx context.Context) error {
	var ns object
	path := namespaceKind.path("v1", "") + "/" + u.Namespace
	err := u.api.Get(ctx, path, &ns)
	if kubeclient.Code(err) == http.StatusNotFound {
		return nil
	} else if err != nil {
		return err
	}
	ns.kind, ns.version = &namespaceKind, "v1"
	if ns.Metadata.Labels[protocol.PartOfLabel] != protocol.PartOf && u.Namespace != DefaultNamespace {
		u.print("  %s stays, since it was not made for Fingerpost", &ns)
		return u.removeState(ctx)
	}
	var foreign []object
	for _, k := range contents {
		var found []object
		if err := u.list(ctx, &k, k.version, u.Namespace, nil, &found); err != nil && kubeclient.Code(err) != http.StatusNotFound {
			return fmt.Errorf("list %s: %w", &k, err)
		}
		foreign = append(foreign, slices.DeleteFunc(found, func(o object) bool { return !isForeign(&o) || slices.ContainsFunc(u.releases, o.is) })...)
	}
	if len(foreign) > 0 {
		u.print("  %s stays, since it has %s", &ns, join(foreign))
		return u.removeState(ctx)
	}
	if err := u.delete(ctx, &ns); err != nil || u.DryRun {
		return err
	}
	var last corev1.Namespace
	gone, err := u.wait(ctx, func() (bool, error) {
		last = corev1.Namespace{}
		err := u.api.Get(ctx, path, &last)
		if kubeclient.Code(err) == http.StatusNotFound {
			return true, nil
		}
		return false, err
	})
	if err == nil && !gone {
		u.problem("the namespace %s is still being deleted after %v%s", u.Namespace, u.Timeout, whyNamespaceStays(&last))
	}
	return err
}

// removeState deletes the ConfigMap of this command.
func (u *uninstaller) removeState(ctx context.Context) error {
	if u.DryRun {
		return nil
	}
	return u.api.Delete(ctx, u.statePath())
}

// isForeign reports whether an object was made neither for Fingerpost nor by Kubernetes for each namespace.
func isForeign(o *object) bool {
	m := &o.Metadata
	switch {
	case m.DeletionTimestamp != nil, len(m.OwnerReferences) > 0:
		return false
	case m.Labels[protocol.PartOfLabel] == protocol.PartOf, m.Labels["app.kubernetes.io/name"] == "fingerpost":
		return false
	case m.Annotations["kubernetes.io/service-account.name"] != "": // a Secret with a token
		return false
	}
	return !slices.Contains([]string{"kube-root-ca.crt", "openshift-service-ca.crt", "default", "builder", "deployer", stateName, protocol.CAName, protocol.SigningCAName}, m.Name) &&
		!strings.HasPrefix(m.Name, "system:")
}

// whyNamespaceStays returns what the API server says of a namespace that is not gone yet.
func whyNamespaceStays(ns *corev1.Namespace) string {
	for _, c := range ns.Status.Conditions {
		if c.Status == corev1.ConditionTrue && c.Message != "" {
			return ": " + c.Message
		}
	}
	return ""
}
