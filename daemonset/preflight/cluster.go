package preflight

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// cluster checks a cluster through its API server.
type cluster struct {
	*Report
	*kubeclient.Client
	agents string // the namespace of the agents

	// What was read before the checks.
	nodes        nodes
	nodesErr     error              // nodes is empty then
	installed    bool               // the DaemonSet is there, or may be
	daemonSet    *appsv1.DaemonSet  // nil if it is not there, or cannot be read
	daemonSetErr error              // why it cannot be read
	controller   *appsv1.Deployment // nil without a controller

	// What earlier checks found.
	platform       string // the chart's value for it; may be empty
	nativeSidecars bool
	mutatingPolicy bool // the API server has MutatingAdmissionPolicies
	// strictNamespaces counts namespaces that forbid the volume of the agent's socket.
	strictNamespaces int
	asksForTLS       bool // a label of a namespace or pod asks for TLS between pods
}

// Cluster checks a cluster, whose agents belong to the DaemonSet fingerpost in the namespace. It
// returns an error only if the API server cannot be reached.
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
	r.Cluster = client.Host()
	c.readNodes(ctx)
	c.readController(ctx)
	c.checkPlatform()
	c.checkAPIs(ctx)
	c.checkPolicies(ctx)
	c.checkPriority(ctx)
	c.checkIPFamilies(ctx)
	c.checkMeshes(ctx)
	c.checkPlugins(ctx)
	c.checkAutoscaler(ctx)
	c.checkNodes(ctx)
	c.checkFailing(ctx)
	c.checkController(ctx)
	c.checkNamespaces(ctx)
	if c.installed {
		c.checkRights(ctx)
		return nil
	}
	r.add("rights of the agents", Note, "there is no DaemonSet "+c.agents+"/fingerpost", "")
	c.predict()
	return nil
}

// predict says what will work after the installation, and how to install.
func (c *cluster) predict() {
	if c.nodesErr != nil {
		return
	}
	total := len(c.nodes.linux)
	works := []string{"agents on " + format.Plural(total, "node"), "gRPC programs without a sidecar"}
	if c.nativeSidecars {
		by := "a label of the workload"
		if !c.mutatingPolicy {
			by = "fingerpost inject; by a label with " + valueController
		}
		works = append(works, "sidecars, added by "+by,
			fmt.Sprintf("redirection to the sidecar on %d of %d nodes (a guess from kernel versions)", c.nodes.withKernel(redirectKernel.major, redirectKernel.minor), total))
	}
	image, controller := "image.repository=REGISTRY/fingerpost", ""
	if c.platform == "platform=kind" {
		image = "" // it is loaded into the nodes
	}
	if !c.mutatingPolicy || c.strictNamespaces > 0 || c.asksForTLS {
		controller = valueController
	}
	state := Good
	if c.Missing() > 0 {
		state = Note
	}
	c.Findings = append(c.Findings, Finding{
		About: whatWillWork, State: state, Found: strings.Join(works, "; "),
		Means: "install it", Command: installCommand(c.agents, c.platform, image, controller),
	})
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
		c.add("native sidecars", Missing, "Kubernetes "+v.GitVersion, "a sidecar is an init container that goes on running (1.29): before, a pod that has one never starts; the mode grpc works")
	default:
		c.add("native sidecars", Good, "Kubernetes "+v.GitVersion, "")
	}
	return nil
}

// serves reports whether the API server has a resource in a version.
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
		{"EndpointSlices", "discovery.k8s.io/v1", "endpointslices", Missing, "agents do not know which pods are behind a Service"},
		{"HTTPRoutes", "gateway.networking.k8s.io/v1", "httproutes", Note, "there are no such routes to follow; install the CRDs of the Gateway API to have them"},
		{"GRPCRoutes", "gateway.networking.k8s.io/v1", "grpcroutes", Note, "there are no such routes to follow; install the CRDs of the Gateway API to have them"},
		{"ValidatingAdmissionPolicies", "admissionregistration.k8s.io/v1", "validatingadmissionpolicies", Note,
			"from 1.30; before, only fingerpost inject refuses pods that must not be injected, and an agent could write the annotation of another one"},
		{"MutatingAdmissionPolicies", "admissionregistration.k8s.io/v1", "mutatingadmissionpolicies", Note,
			"from 1.36; before, a label injects sidecars by the controller's webhook (" + valueController + "), and fingerpost inject does so in manifests"},
	} {
		switch served, err := c.serves(ctx, a.groupVersion, a.resource); {
		case err != nil:
			c.add(a.about, Unknown, err.Error(), "")
		case served:
			c.mutatingPolicy = c.mutatingPolicy || a.resource == "mutatingadmissionpolicies"
			c.add(a.about, Good, a.groupVersion, "")
		default:
			c.add(a.about, a.without, "no "+a.groupVersion, a.means)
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
	c.add("IP families", Good, "the Service kubernetes is "+strings.Join(names, " and "),
		"applications call 127.0.0.1, which every pod has; a listener on ::1 is there for clients that ask for it")
}

// checkMeshes looks for webhooks that inject the sidecars of service meshes.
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
	switch {
	case err != nil:
		c.add("other meshes", Unknown, reason(err), "")
	case len(found) > 0:
		c.add("other meshes", Note, strings.Join(found, ", "), "a pod takes one sidecar: a pod of theirs that asks for one of ours is refused")
	default:
		c.add("other meshes", Good, "none injects by a webhook", "")
	}
}
