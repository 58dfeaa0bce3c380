package uninstall

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/helmrelease"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// prepareNamespace recreates the namespace and service account for the cleanup pods, in case a partial uninstall
// deleted them.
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
		return fmt.Errorf("namespace %s is still terminating after %v%s; run the command again once it is deleted",
			u.Namespace, u.Timeout, terminationReason(&ns))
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

// removeHelmRelease deletes the Secrets in which Helm stores the chart's releases.
func (u *uninstaller) removeHelmRelease(ctx context.Context) error {
	var releases []object
	err := kubeclient.Each(ctx, u.api, secretKind.path("v1", u.Namespace), helmrelease.Selector, func(s *corev1.Secret) {
		if helmrelease.ChartOf(s).IsFingerpost() {
			releases = append(releases, object{Metadata: s.ObjectMeta, kind: &secretKind, version: "v1"})
		}
	})
	for _, r := range releases {
		if err == nil {
			err = u.delete(ctx, &r)
		}
	}
	return err
}

var (
	secretKind  = kind{Kind: "Secret", version: "v1", resource: "secrets"}
	accountKind = kind{Kind: "ServiceAccount", version: "v1", resource: "serviceaccounts"}
)

// contents lists the kinds that are checked to see whether anything else uses the namespace.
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

// removeNamespace deletes the agents' namespace if it was created for Fingerpost and contains no foreign objects.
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
		u.print("  kept %s: it was not created for Fingerpost", &ns)
		return u.removeState(ctx)
	}
	var foreign []object
	for _, k := range contents {
		var found []object
		if err := u.list(ctx, &k, k.version, u.Namespace, nil, &found); err != nil && kubeclient.Code(err) != http.StatusNotFound {
			return fmt.Errorf("failed to list %s: %w", &k, err)
		}
		for _, o := range found {
			if u.isKeptCA(&o) || isForeign(&o) && !u.deleted[o.Metadata.UID] {
				foreign = append(foreign, o)
			}
		}
	}
	if len(foreign) > 0 {
		u.print("  kept %s: it still contains %s", &ns, join(foreign))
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
		u.problem("namespace %s is still terminating after %v%s", u.Namespace, u.Timeout, terminationReason(&last))
	}
	return err
}

// removeState deletes the ConfigMap written by savePod.
func (u *uninstaller) removeState(ctx context.Context) error {
	if u.DryRun {
		return nil
	}
	return u.api.Delete(ctx, u.statePath())
}

// isForeign reports whether an object neither belongs to Fingerpost nor is a default that Kubernetes creates in every
// namespace.
func isForeign(o *object) bool {
	m := &o.Metadata
	switch {
	case m.DeletionTimestamp != nil, len(m.OwnerReferences) > 0:
		return false
	case m.Labels[protocol.PartOfLabel] == protocol.PartOf, m.Labels["app.kubernetes.io/name"] == "fingerpost":
		return false
	case m.Annotations["kubernetes.io/service-account.name"] != "": // a service account token
		return false
	}
	return !slices.Contains([]string{"kube-root-ca.crt", "openshift-service-ca.crt", "default", "builder", "deployer", stateName, protocol.CAName, protocol.SigningCAName}, m.Name) &&
		!strings.HasPrefix(m.Name, "system:")
}

// terminationReason returns the message of the condition that blocks a terminating namespace, or "".
func terminationReason(ns *corev1.Namespace) string {
	for _, c := range ns.Status.Conditions {
		if c.Status == corev1.ConditionTrue && c.Message != "" {
			return ": " + c.Message
		}
	}
	return ""
}
