package preflight

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// cluster runs the checks that use the API server.
type cluster struct {
	*Report
	*kubeclient.Client
	agents string // namespace of the agents

	// Loaded before the checks run.
	nodes         nodes
	nodesErr      error                        // if set, nodes is empty
	installed     bool                         // the DaemonSet exists, or could not be read
	daemonSet     *appsv1.DaemonSet            // nil if missing or unreadable
	daemonSetErr  error                        // set if the DaemonSet is unreadable
	controller    *appsv1.Deployment           // nil if missing or unreadable
	controllerErr error                        // set if the controller is unreadable
	namespaces    map[string]*corev1.Namespace // nil if unreadable
	release       string                       // name of the Helm release that the user can upgrade; may be empty

	// Results of earlier checks.
	platform        string // name of the chart's preset for the detected platform; may be empty
	domain          string // the cluster's DNS domain, if it is known and agents do not use it
	nativeSidecars  bool
	hasCilium       bool
	hasL7Conflicts  bool        // a Cilium L7 rule conflicts with mTLS, or that could not be checked
	mutatingPolicy  bool        // the API server supports MutatingAdmissionPolicies
	injected        *corev1.Pod // a dry-run pod that admission has injected; may be nil
	nothingInjects  bool        // admission should inject labeled pods, but does not
	forbidsSocket   bool        // some namespaces forbid the hostPath volume with the agent socket
	strictByDefault []string    // namespaces that forbid it without a Pod Security label
	usesMTLS        bool        // a label, pod or policy needs mTLS
}

// Cluster checks a cluster and adds the findings to r. It looks for the fingerpost DaemonSet in the given namespace. It
// returns an error only if the API server is unreachable.
func Cluster(ctx context.Context, r *Report, config *rest.Config, namespace string) error {
	client, err := kubeclient.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	c := &cluster{Report: r, Client: client, agents: namespace}
	if err := c.checkVersion(ctx); err != nil {
		return fmt.Errorf("API server %s: %w", client.Host(), err)
	}
	r.Cluster, r.namespace = client.Host(), namespace
	c.readNodes(ctx)
	c.readController(ctx)
	c.readNamespaces(ctx)
	c.readRelease(ctx)
	c.checkReleaseState(ctx)
	c.checkHooks(ctx)
	c.checkPlatform()
	c.checkAPIs(ctx)
	c.checkPolicies(ctx)
	c.checkPriority(ctx)
	c.checkIPFamilies(ctx)
	c.checkDomain(ctx)
	c.checkMeshes(ctx)
	c.checkRuntimes(ctx)
	c.checkPlugins(ctx)
	c.checkAutoscaler(ctx)
	c.checkNodes(ctx)
	c.checkKubelets()
	c.checkSurge(ctx)
	c.checkFailing(ctx)
	c.checkController(ctx)
	c.checkPlacement(ctx)
	c.checkAPIService(ctx)
	c.checkBroadRules(ctx)
	c.checkPolicyTargets(ctx)
	c.checkNamespaces(ctx)
	c.checkSettings(ctx)
	c.checkTargetPorts(ctx)
	c.checkCiliumPolicies(ctx)
	c.checkNetworkPolicies(ctx)
	c.checkPluginPolicies(ctx)
	if c.installed {
		c.checkRBAC(ctx)
		return nil
	}
	r.add("rights of the agents", Good, notInstalledYet, "")
	c.predict()
	return nil
}

// predict reports which features will work after installation, along with the install command.
func (c *cluster) predict() {
	if c.nodesErr != nil {
		return
	}
	total := len(c.nodes.linux)
	works := []string{"agents on " + format.Plural(total, "node"), "proxyless gRPC clients"}
	if c.nativeSidecars {
		works = append(works, "sidecars, injected by a workload label",
			fmt.Sprintf("redirection to the sidecar on %d of %d nodes (estimated from kernel versions)", c.nodes.withKernel(redirectKernel.major, redirectKernel.minor), total))
	}
	state := Good
	if c.Missing() > 0 {
		state = Note
	}
	f := c.add(whatWillWork, state, strings.Join(works, "; "), "install Fingerpost")
	var values []template
	if c.platform != "" {
		values = append(values, valuePlatform.with(c.platform))
	}
	values = append(values, c.Shell.imageValues()...)
	if !c.mutatingPolicy || c.forbidsSocket || c.usesMTLS {
		values = append(values, valueController)
	}
	if c.domain != "" {
		values = append(values, valueDomain.with(c.domain))
	}
	if len(c.nodes.tainted) > 0 {
		values = append(values, valueStartupTaint)
	}
	var flags []string
	if c.Shell.imageValues() == nil && c.platform != "kind" { // whose preset names the image in the nodes
		flags = append(flags, "--install-image (the image that you pushed)")
	}
	if c.Shell.Chart == "" {
		flags = append(flags, "--chart (the path of the Helm chart)")
	}
	if len(flags) == 0 {
		f.Command = c.Shell.helm(installChart.with(c.Shell.Chart, c.agents), values)
		return
	}
	if len(values) > 0 {
		f.Means += " with " + joinValues(values)
	}
	f.Means += "; to get the install command, repeat this check with " + strings.Join(flags, " and ")
}

func (c *cluster) checkVersion(ctx context.Context) error {
	var v struct{ GitVersion string }
	if err := c.Get(ctx, "/version", &v); err != nil {
		return err
	}
	parsed, err := version.ParseGeneric(v.GitVersion)
	c.nativeSidecars = err == nil && parsed.AtLeast(version.MajorMinor(1, 29))
	switch {
	case err != nil:
		c.add("native sidecars", Unknown, "Kubernetes "+v.GitVersion, "")
	case parsed.LessThan(version.MajorMinor(1, 29)):
		c.add("native sidecars", Missing, "Kubernetes "+v.GitVersion, "native sidecars require Kubernetes 1.29 or later, so injected pods never start; grpc mode still works")
	default:
		c.add("native sidecars", Good, "Kubernetes "+v.GitVersion, "")
	}
	return nil
}

// serves reports whether the API server serves a resource in the given group version.
func (c *cluster) serves(ctx context.Context, groupVersion, resource string) (bool, error) {
	var list metav1.APIResourceList
	switch err := c.Get(ctx, "/apis/"+groupVersion, &list); {
	case kubeclient.Code(err) == http.StatusNotFound:
		return false, nil
	case err != nil:
		return false, err
	}
	return slices.ContainsFunc(list.APIResources, func(r metav1.APIResource) bool { return r.Name == resource }), nil
}

func (c *cluster) checkAPIs(ctx context.Context) {
	for _, a := range []struct {
		about, groupVersion, resource string
		without                       State
		means                         string
	}{
		{"EndpointSlices", "discovery.k8s.io/v1", "endpointslices", Missing, "agents cannot find the endpoints of Services"},
		{"HTTPRoutes", "gateway.networking.k8s.io/v1", "httproutes", Note, "install the Gateway API CRDs to use these routes"},
		{"GRPCRoutes", "gateway.networking.k8s.io/v1", "grpcroutes", Note, "install the Gateway API CRDs to use these routes"},
		{"ValidatingAdmissionPolicies", "admissionregistration.k8s.io/v1", "validatingadmissionpolicies", Note,
			"requires Kubernetes 1.30 or later; without them, only the inject command rejects pods that cannot be injected, and an agent can overwrite another agent's annotation"},
		{"MutatingAdmissionPolicies", "admissionregistration.k8s.io/v1", "mutatingadmissionpolicies", Note,
			"requires Kubernetes 1.36 or later; without them, the controller's webhook or the inject command injects sidecars"},
	} {
		switch served, err := c.serves(ctx, a.groupVersion, a.resource); {
		case err != nil:
			c.add(a.about, Unknown, err.Error(), "")
		case served:
			c.mutatingPolicy = c.mutatingPolicy || a.resource == "mutatingadmissionpolicies"
			c.add(a.about, Good, a.groupVersion, "")
		default:
			c.add(a.about, a.without, a.groupVersion+" not available", a.means).IsInformational = a.without == Note
		}
	}
}

func (c *cluster) checkIPFamilies(ctx context.Context) {
	var s corev1.Service
	if err := c.Get(ctx, "/api/v1/namespaces/default/services/kubernetes", &s); err != nil {
		c.add("IP families", Unknown, err.Error(), "")
		return
	}
	var names []string
	for _, f := range s.Spec.IPFamilies {
		names = append(names, string(f))
	}
	c.add("IP families", Good, "the kubernetes Service uses "+strings.Join(names, " and "),
		"sidecars listen on 127.0.0.1, which works in every pod, and can also listen on ::1")
}

// checkMeshes looks for the injection webhooks and namespaces of other service meshes.
func (c *cluster) checkMeshes(ctx context.Context) {
	var found []string
	err := kubeclient.Each(ctx, c.Client, "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", "", func(w *struct {
		Metadata metav1.ObjectMeta
		Webhooks []struct{ Name string }
	}) {
		names := w.Metadata.Name
		for _, h := range w.Webhooks {
			names += " " + h.Name
		}
		for _, mesh := range injection.Meshes() {
			if strings.Contains(strings.ToLower(names), strings.ToLower(mesh)) && strings.Contains(names, "inject") {
				found = append(found, fmt.Sprintf("%s (webhook %s)", mesh, w.Metadata.Name))
			}
		}
	})
	for _, name := range slices.Sorted(maps.Keys(c.namespaces)) {
		// An ambient mesh needs no webhook.
		mesh := injection.MeshOf(c.namespaces[name])
		if mesh != "" && !slices.ContainsFunc(found, func(f string) bool { return strings.HasPrefix(f, mesh+" (") }) {
			found = append(found, fmt.Sprintf("%s (namespace %s)", mesh, name))
		}
	}
	switch {
	case err != nil:
		c.add("other meshes", Unknown, reason(err), "")
	case len(found) > 0:
		c.inform("other meshes", strings.Join(found, ", "), "a pod can be in only one mesh: pods in another mesh are denied if they enable Fingerpost injection")
	default:
		c.add("other meshes", Good, "none found", "")
	}
}

// checkRuntimes lists the RuntimeClasses whose pods run in a sandbox, which cannot connect to the agent's socket.
func (c *cluster) checkRuntimes(ctx context.Context) {
	const about = "sandboxed runtimes"
	var all, unrecognized []string
	err := kubeclient.Each(ctx, c.Client, "/apis/node.k8s.io/v1/runtimeclasses", "", func(r *nodev1.RuntimeClass) {
		switch {
		case injection.IsSandboxed(r.Name):
			all = append(all, r.Name)
		case injection.IsSandboxed(r.Handler):
			all, unrecognized = append(all, r.Name), append(unrecognized, r.Name)
		}
	})
	means := "pods with these RuntimeClasses cannot reach the agent socket, and cannot be strict: label them " +
		injection.Label + "=" + injection.Never + ", or annotate them with " + injection.ConnectionAnnotation + "=tls to use xDS over TLS"
	if len(unrecognized) > 0 {
		means += "; admission does not recognize " + abbreviate(unrecognized) + " by name, so it injects pods that then never start"
	}
	switch {
	case kubeclient.Code(err) == http.StatusNotFound:
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case len(all) > 0:
		c.add(about, Note, abbreviate(all), means).IsInformational = len(unrecognized) == 0
	}
}
