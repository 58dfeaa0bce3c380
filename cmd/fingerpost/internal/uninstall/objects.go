package uninstall

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/guard"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// testNamespaces selects the namespaces left by "fingerpost test --keep", which contain only test objects.
const testNamespaces = "app.kubernetes.io/managed-by=fingerpost-test"

// selector selects all installed objects.
const selector = protocol.PartOfLabel + "=" + protocol.PartOf

// guardDelay is how long an API server may still enforce a removal guard after its deletion.
const guardDelay = 10 * time.Second

// kind describes how to find and delete the installed objects of one Kubernetes kind.
type kind struct {
	Kind, group, resource string
	version, older        string // older is an optional fallback for API servers that lack version
	clusterWide           bool
	selector              string // overrides the default selector
	// names lists objects that belong to Fingerpost even without the label, such as those that agents or the
	// controller create.
	names []string
	// everywhere makes names apply in all namespaces, not only in the agents' namespace.
	everywhere bool
	// named restricts the kind to the objects in names.
	named bool
	// first delays the deletion of later kinds until this kind's objects and their dependents are gone.
	first bool
}

const (
	admissionGroup = "admissionregistration.k8s.io"
	rbacGroup      = "rbac.authorization.k8s.io"
	prometheus     = "monitoring.coreos.com"
)

var injectionNames = []string{
	injection.PolicyName, injection.WorkloadPolicyName,
	injection.TLSPolicyName, injection.TLSWorkloadPolicyName, injection.TLSNamespacePolicyName,
	injection.PolicyName + "-disabled", injection.PolicyName + "-quotas", injection.PolicyName + "-limitranges",
	injection.PolicyName + "-settings",
	injection.RateLimitsPolicyName,
	injection.StrictPolicyName, injection.StrictNamespaceBindingName, injection.StrictWorkloadPolicyName,
}

// injectionKinds are deleted first. The validating policies for injection reject pods without a sidecar, so they must
// be deleted before the mutating ones. The other validating policies restrict the agents, and are deleted after them.
var injectionKinds = []kind{
	{Kind: "ValidatingWebhookConfiguration", group: admissionGroup, version: "v1", resource: "validatingwebhookconfigurations", clusterWide: true},
	{Kind: "ValidatingAdmissionPolicyBinding", group: admissionGroup, version: "v1", resource: "validatingadmissionpolicybindings", clusterWide: true, names: injectionNames, named: true},
	{Kind: "ValidatingAdmissionPolicy", group: admissionGroup, version: "v1", resource: "validatingadmissionpolicies", clusterWide: true, names: injectionNames, named: true},
	{Kind: "MutatingWebhookConfiguration", group: admissionGroup, version: "v1", resource: "mutatingwebhookconfigurations", clusterWide: true},
	{Kind: "MutatingAdmissionPolicyBinding", group: admissionGroup, version: "v1", older: "v1beta1", resource: "mutatingadmissionpolicybindings", clusterWide: true, names: injectionNames},
	{Kind: "MutatingAdmissionPolicy", group: admissionGroup, version: "v1", older: "v1beta1", resource: "mutatingadmissionpolicies", clusterWide: true, names: injectionNames},
}

var (
	apiServiceKind = kind{Kind: "APIService", group: "apiregistration.k8s.io", version: "v1", resource: "apiservices", clusterWide: true}
	daemonSetKind  = kind{Kind: "DaemonSet", group: "apps", version: "v1", resource: "daemonsets"}
	deploymentKind = kind{Kind: "Deployment", group: "apps", version: "v1", resource: "deployments", first: true}
	configMapKind  = kind{Kind: "ConfigMap", version: "v1", resource: "configmaps", names: []string{protocol.CAName}, everywhere: true}
	testKind       = kind{Kind: "Namespace", version: "v1", resource: "namespaces", clusterWide: true, selector: testNamespaces}
	namespaceKind  = kind{Kind: "Namespace", version: "v1", resource: "namespaces", clusterWide: true, names: []string{DefaultNamespace}} // Helm creates it without the label
)

var guardNames = []string{guard.Policies, guard.Controller, guard.CA}

// otherKinds are deleted after the agents. The removal guards come first, and then the controller, because it would
// recreate its ConfigMaps. RBAC objects come last, after everything that uses them.
var otherKinds = []kind{
	{Kind: "ValidatingAdmissionPolicyBinding", group: admissionGroup, version: "v1", resource: "validatingadmissionpolicybindings", clusterWide: true, names: guardNames, named: true},
	deploymentKind,
	{Kind: "HorizontalPodAutoscaler", group: "autoscaling", version: "v2", resource: "horizontalpodautoscalers"},
	{Kind: "PodDisruptionBudget", group: "policy", version: "v1", resource: "poddisruptionbudgets"},
	{Kind: "CronJob", group: "batch", version: "v1", resource: "cronjobs"},
	{Kind: "Job", group: "batch", version: "v1", resource: "jobs"},
	{Kind: "Pod", version: "v1", resource: "pods"},
	{Kind: "Service", version: "v1", resource: "services"},
	{Kind: "NetworkPolicy", group: "networking.k8s.io", version: "v1", resource: "networkpolicies"},
	{Kind: "PodMonitor", group: prometheus, version: "v1", resource: "podmonitors"},
	{Kind: "ServiceMonitor", group: prometheus, version: "v1", resource: "servicemonitors"},
	{Kind: "PrometheusRule", group: prometheus, version: "v1", resource: "prometheusrules"},
	{Kind: "Certificate", group: "cert-manager.io", version: "v1", resource: "certificates"},
	{Kind: "Issuer", group: "cert-manager.io", version: "v1", resource: "issuers"},
	configMapKind,
	{Kind: "Secret", version: "v1", resource: "secrets", names: []string{protocol.CAName, protocol.SigningCAName}},
	{Kind: "Lease", group: "coordination.k8s.io", version: "v1", resource: "leases", names: []string{"fingerpost-reports", protocol.ControllerName}},
	{Kind: "ResourceQuota", version: "v1", resource: "resourcequotas"},
	{Kind: "LimitRange", version: "v1", resource: "limitranges"},
	{Kind: "ValidatingAdmissionPolicyBinding", group: admissionGroup, version: "v1", resource: "validatingadmissionpolicybindings", clusterWide: true},
	{Kind: "ValidatingAdmissionPolicy", group: admissionGroup, version: "v1", resource: "validatingadmissionpolicies", clusterWide: true},
	{Kind: "FlowSchema", group: "flowcontrol.apiserver.k8s.io", version: "v1", resource: "flowschemas", clusterWide: true},
	{Kind: "PriorityLevelConfiguration", group: "flowcontrol.apiserver.k8s.io", version: "v1", resource: "prioritylevelconfigurations", clusterWide: true},
	{Kind: "PriorityClass", group: "scheduling.k8s.io", version: "v1", resource: "priorityclasses", clusterWide: true},
	{Kind: "SecurityContextConstraints", group: "security.openshift.io", version: "v1", resource: "securitycontextconstraints", clusterWide: true},
	{Kind: "CustomResourceDefinition", group: "apiextensions.k8s.io", version: "v1", resource: "customresourcedefinitions", clusterWide: true},
	{Kind: "RoleBinding", group: rbacGroup, version: "v1", resource: "rolebindings"},
	{Kind: "Role", group: rbacGroup, version: "v1", resource: "roles"},
	{Kind: "ClusterRoleBinding", group: rbacGroup, version: "v1", resource: "clusterrolebindings", clusterWide: true},
	{Kind: "ClusterRole", group: rbacGroup, version: "v1", resource: "clusterroles", clusterWide: true},
	{Kind: "ServiceAccount", version: "v1", resource: "serviceaccounts"},
}

// object is a Kubernetes object of which only the metadata is decoded.
type object struct {
	Metadata metav1.ObjectMeta
	kind     *kind
	version  string
}

func (o *object) String() string {
	if o.Metadata.Namespace == "" {
		return o.kind.Kind + " " + o.Metadata.Name
	}
	return o.kind.Kind + " " + o.Metadata.Namespace + "/" + o.Metadata.Name
}

// is reports whether o and other have the same UID.
func (o *object) is(other object) bool { return o.Metadata.UID == other.Metadata.UID }

func (o *object) path() string {
	return o.kind.path(o.version, o.Metadata.Namespace) + "/" + url.PathEscape(o.Metadata.Name)
}

// path returns the API path for the kind in a namespace, or in all namespaces if namespace is empty.
func (k *kind) path(version, namespace string) string {
	path := "/apis/" + k.group + "/" + version
	if k.group == "" {
		path = "/api/" + version
	}
	if namespace != "" {
		path += "/namespaces/" + url.PathEscape(namespace)
	}
	return path + "/" + k.resource
}

// String returns the resource name as used by RBAC and kubectl.
func (k *kind) String() string { return strings.TrimSuffix(k.resource+"."+k.group, ".") }

// find returns the installed objects of a kind. It returns none if the API server does not serve the kind.
func (u *uninstaller) find(ctx context.Context, k *kind) (found []object, err error) {
	queries := []url.Values{{"labelSelector": {cmp.Or(k.selector, selector)}}}
	if k.named {
		queries = nil
	}
	for _, name := range k.names {
		queries = append(queries, url.Values{"fieldSelector": {"metadata.name=" + name}})
	}
	for _, version := range []string{k.version, k.older} {
		for _, query := range queries {
			namespace := ""
			if query.Has("fieldSelector") && !k.clusterWide && !k.everywhere {
				namespace = u.Namespace
			}
			if err == nil && version != "" {
				err = u.list(ctx, k, version, namespace, query, &found)
			}
		}
		if kubeclient.Code(err) != http.StatusNotFound {
			break
		}
		err = nil
	}
	if err != nil {
		return nil, fmt.Errorf("failed to list %s: %w", k, err)
	}
	return slices.DeleteFunc(found, func(o object) bool {
		isState := k.resource == configMapKind.resource && o.Metadata.Namespace == u.Namespace && o.Metadata.Name == stateName
		return isState || u.isKeptCA(&o)
	}), nil
}

// list appends the objects that match a query to found, skipping duplicates.
func (u *uninstaller) list(ctx context.Context, k *kind, version, namespace string, query url.Values, found *[]object) error {
	var list struct{ Items []object }
	if err := u.api.Send(ctx, http.MethodGet, k.path(version, namespace), query, nil, &list); err != nil {
		return err
	}
	for _, o := range list.Items {
		o.kind, o.version = k, version
		if !slices.ContainsFunc(*found, o.is) {
			*found = append(*found, o)
		}
	}
	return nil
}

// findAll returns the installed objects, in the order of kinds, and any RBAC permissions that are missing to list them.
func (u *uninstaller) findAll(ctx context.Context, kinds []kind) (found []object, lacking []string, err error) {
	const parallel = 8
	lists, errs := make([][]object, len(kinds)), make([]error, len(kinds))
	var g errgroup.Group
	g.SetLimit(parallel)
	for i := range kinds {
		g.Go(func() error {
			lists[i], errs[i] = u.find(ctx, &kinds[i])
			return nil
		})
	}
	_ = g.Wait() // errors are collected in errs
	for i, err := range errs {
		switch {
		case kubeclient.Code(err) == http.StatusForbidden:
			lacking = append(lacking, "list "+kinds[i].String())
		case err != nil:
			return nil, nil, err
		}
		for _, o := range lists[i] {
			if !slices.ContainsFunc(found, o.is) {
				found = append(found, o)
			}
		}
	}
	return found, lacking, nil
}

// findInstalled returns all installed objects except the state ConfigMap, and any RBAC permissions that are missing to
// list them.
func (u *uninstaller) findInstalled(ctx context.Context) ([]object, []string, error) {
	return u.findAll(ctx, slices.Concat(injectionKinds, []kind{daemonSetKind, apiServiceKind}, otherKinds, []kind{namespaceKind}))
}

// removeKinds deletes the installed objects in the order of kinds, and waits until they are gone.
func (u *uninstaller) removeKinds(ctx context.Context, kinds []kind) error {
	var left []object
	gone, err := u.wait(ctx, func() (bool, error) {
		found, lacking, err := u.findAll(ctx, kinds)
		if err == nil && len(lacking) > 0 {
			err = fmt.Errorf("lost the RBAC permissions to %s", strings.Join(lacking, ", "))
		}
		if err != nil {
			return false, err
		}
		left = found
		for i, o := range found {
			if i > 0 && found[i-1].kind.first && o.kind != found[i-1].kind && !u.DryRun {
				break
			}
			if u.deleted[o.Metadata.UID] {
				continue
			}
			if err := u.delete(ctx, &o); err != nil {
				return false, err
			}
		}
		return len(left) == 0 || u.DryRun, nil
	})
	if err != nil {
		return err
	}
	if !gone {
		u.problem("not deleted after %v: %s; check metadata.finalizers", u.Timeout, join(left))
	}
	return nil
}

// delete deletes an object and prints a progress line. Kinds with first set use foreground deletion.
func (u *uninstaller) delete(ctx context.Context, o *object) error {
	u.deleted[o.Metadata.UID] = true
	if u.DryRun {
		u.print("  would delete %s", o)
		return nil
	}
	policy := "Background"
	if o.kind.first {
		policy = "Foreground"
	}
	query := url.Values{"propagationPolicy": {policy}}
	err := u.api.Send(ctx, http.MethodDelete, o.path(), query, nil, nil)
	for deadline := time.Now().Add(guardDelay); kubeclient.Code(err) == http.StatusForbidden && time.Now().Before(deadline); {
		notify.Sleep(ctx, u.Poll)
		err = u.api.Send(ctx, http.MethodDelete, o.path(), query, nil, nil)
	}
	if err != nil && kubeclient.Code(err) != http.StatusNotFound {
		return fmt.Errorf("failed to delete %s: %w", o, err)
	}
	u.print("  deleted %s", o)
	return nil
}

// join formats the first few objects and counts the rest.
func join(list []object) string {
	const shown = 5
	var names []string
	for i, o := range list {
		if i == shown {
			names = append(names, fmt.Sprintf("%d more", len(list)-shown))
			break
		}
		names = append(names, o.String())
	}
	return strings.Join(names, ", ")
}
