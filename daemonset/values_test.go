//go:build integration

package daemonset_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

const (
	agentSet             = "DaemonSet/fingerpost"
	controllerDeployment = "Deployment/fingerpost-controller"
)

// named returns the object KIND/NAME.
func named(t *testing.T, list []*unstructured.Unstructured, name string) *unstructured.Unstructured {
	t.Helper()
	i := slices.IndexFunc(list, func(o *unstructured.Unstructured) bool { return o.GetKind()+"/"+o.GetName() == name })
	if i < 0 {
		t.Fatalf("no %s in %v", name, names(list))
	}
	return list[i]
}

// typed is like [named], and fails the test if the object has a field that T lacks.
func typed[T any](t *testing.T, list []*unstructured.Unstructured, name string) T {
	t.Helper()
	var v T
	must(t, runtime.DefaultUnstructuredConverter.FromUnstructuredWithValidation(named(t, list, name).Object, &v, true))
	return v
}

// A second agent has the highest priority, so the scheduler would make room for it by preempting pods.
func TestAgentsAreReplacedInPlaceUnlessMaxSurgeIsSet(t *testing.T) {
	for values, want := range map[string]string{
		"":                       "0 10%",
		"platform=kind":          "0 1",
		"agent.maxUnavailable=3": "0 3",
		"agent.maxSurge=0%":      "0% 10%",
		"agent.maxSurge=25%":     "25% 0",
		"platform=kind,agent.maxSurge=2,agent.maxUnavailable=0": "2 0",
	} {
		u := typed[appsv1.DaemonSet](t, template(t, builtIn+","+values), agentSet).Spec.UpdateStrategy.RollingUpdate
		if got := fmt.Sprint(u.MaxSurge, u.MaxUnavailable); got != want {
			t.Errorf("%q: maxSurge and maxUnavailable are %s, want %s", values, got, want)
		}
	}
}

func TestControllerRolloutNeitherPreemptsNorNeedsRoom(t *testing.T) {
	for values, maxUnavailable := range map[string]int{
		"":                      1,
		"controller.replicas=1": 0, // the webhook must stay available
		"controller.replicas=1,controller.hostNetwork=true,controller.port=9443": 1,
	} {
		list := template(t, builtIn+","+values)
		spec := typed[appsv1.Deployment](t, list, controllerDeployment).Spec
		if got := spec.Strategy.RollingUpdate.MaxUnavailable.IntValue(); got != maxUnavailable {
			t.Errorf("%q: maxUnavailable is %d, want %d", values, got, maxUnavailable)
		}
		class := typed[schedulingv1.PriorityClass](t, list, "PriorityClass/"+spec.Template.Spec.PriorityClassName)
		if *class.PreemptionPolicy != corev1.PreemptNever {
			t.Errorf("%q: the preemption policy is %s", values, *class.PreemptionPolicy)
		}
	}
}

func TestPodValuesReachBothComponents(t *testing.T) {
	values := builtIn + ",agent.resources.limits=null,controller.resources.limits.memory=null"
	for _, component := range []string{"agent", "controller"} {
		for _, v := range []string{
			"priorityClassName=high", "tolerations[0].key=gpu", "nodeSelector.pool=system", "podLabels.team=net",
			"podAnnotations.note=text", "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=5",
			"resources.requests.cpu=2",
		} {
			values += "," + component + "." + v
		}
	}
	list := template(t, values)
	for name, pod := range map[string]corev1.PodTemplateSpec{
		"fingerpost":            typed[appsv1.DaemonSet](t, list, agentSet).Spec.Template,
		"fingerpost-controller": typed[appsv1.Deployment](t, list, controllerDeployment).Spec.Template,
	} {
		spec, resources := pod.Spec, pod.Spec.Containers[0].Resources
		got := fmt.Sprintln(pod.Labels, pod.Annotations["note"], spec.PriorityClassName, len(spec.Tolerations), spec.Tolerations[0].Key,
			spec.NodeSelector, spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution[0].Weight,
			resources.Requests.Cpu(), resources.Requests.Memory().IsZero(), resources.Limits)
		want := "map[app.kubernetes.io/name:" + name + " team:net] text high 1 gpu map[kubernetes.io/os:linux pool:system] 5 2 false map[]\n"
		if got != want {
			t.Errorf("%s has\n%swant\n%s", name, got, want)
		}
	}
	if slices.Contains(names(list), "PriorityClass/fingerpost-controller") {
		t.Error("the chart creates a priority class that no pod uses")
	}
}

func TestCommonLabelsAndAnnotationsAreAddedToEveryObject(t *testing.T) {
	for _, method := range []string{"auto", "policy", "webhook", "none"} {
		values := everything + ",injection.method=" + method
		plain := template(t, values)
		list := template(t, values+",commonLabels.team=net,commonAnnotations.owner=ann")
		if len(list) != len(plain) {
			t.Fatalf("%s: the objects are\n%v\nwant\n%v", method, names(list), names(plain))
		}
		for i, want := range plain {
			must(t, unstructured.SetNestedField(want.Object, "net", "metadata", "labels", "team"))
			must(t, unstructured.SetNestedField(want.Object, "ann", "metadata", "annotations", "owner"))
			if kind := want.GetKind(); kind == "DaemonSet" || kind == "Deployment" {
				must(t, unstructured.SetNestedField(want.Object, "net", "spec", "template", "metadata", "labels", "team"))
			}
			if text(t, list[i].Object) != text(t, want.Object) {
				t.Errorf("%s: %s differs; its metadata is\n%s", method, fullName(want), text(t, list[i].Object["metadata"]))
			}
		}
	}
}

func TestControllerNetworkValues(t *testing.T) {
	const apiService = "APIService/v1alpha1.view.fingerpost.dev"
	for values, want := range map[string]string{
		"": "10250 false true",
		"controller.port=9443,controller.hostNetwork=true,controller.apiService.enabled=false": "9443 true false",
	} {
		list := template(t, builtIn+","+values)
		pod := typed[appsv1.Deployment](t, list, controllerDeployment).Spec.Template.Spec
		port := pod.Containers[0].Ports[0].ContainerPort
		if got := fmt.Sprint(port, pod.HostNetwork, slices.Contains(names(list), apiService)); got != want {
			t.Errorf("%q: port, host network and APIService are %s, want %s", values, got, want)
		}
		if args := pod.Containers[0].Args; !slices.Contains(args, fmt.Sprint("--address=:", port)) {
			t.Errorf("%q: the controller has the arguments %v", values, args)
		}
	}
}

func TestNetworkPolicyAllowsTheControllersPorts(t *testing.T) {
	list := template(t, builtIn)
	policy := typed[networkingv1.NetworkPolicy](t, list, "NetworkPolicy/fingerpost-controller").Spec
	pod := typed[appsv1.Deployment](t, list, controllerDeployment).Spec.Template
	if got, want := fmt.Sprint(policy.PodSelector.MatchLabels), fmt.Sprint(pod.Labels); got != want {
		t.Errorf("the policy selects %s, want %s", got, want)
	}
	allows := func(ports []networkingv1.NetworkPolicyPort, port string) bool {
		return slices.ContainsFunc(ports, func(p networkingv1.NetworkPolicyPort) bool { return p.Port.String() == port })
	}
	for _, port := range pod.Spec.Containers[0].Ports {
		if !allows(policy.Ingress[0].Ports, port.Name) {
			t.Errorf("no ingress to port %s", port.Name)
		}
	}
	for _, port := range []int{443, 6443, protocol.AgentPort} {
		if !allows(policy.Egress[0].Ports, fmt.Sprint(port)) {
			t.Errorf("no egress to port %d", port)
		}
	}
}

func TestControllerGetsTheSidecarResources(t *testing.T) {
	const values = ",injection.resources.requests.cpu=0,injection.resources.requests.memory=134217728," +
		"injection.resources.limits.cpu=null,injection.resources.limits.memory=1Gi"
	args := typed[appsv1.Deployment](t, template(t, builtIn+values), controllerDeployment).Spec.Template.Spec.Containers[0].Args
	got := slices.DeleteFunc(args, func(arg string) bool { return !strings.HasPrefix(arg, "--sidecar-") })
	want := []string{"--sidecar-memory-limit=1Gi", "--sidecar-cpu-request=0", "--sidecar-memory-request=134217728"}
	if !slices.Equal(got, want) {
		t.Errorf("the controller has %v, want %v", got, want)
	}
}

func TestAgentsGetTheClusterDomain(t *testing.T) {
	set := typed[appsv1.DaemonSet](t, template(t, builtIn+",clusterDomain=example.org"), agentSet)
	env := set.Spec.Template.Spec.Containers[0].Env
	if !slices.Contains(env, corev1.EnvVar{Name: "FINGERPOST_CLUSTER_DOMAIN", Value: "example.org"}) {
		t.Errorf("the agent has the variables %v", env)
	}
}

func TestAgentsGetTheBudgetFactor(t *testing.T) {
	set := typed[appsv1.DaemonSet](t, template(t, builtIn+",agent.budgetFactor=3"), agentSet)
	env := set.Spec.Template.Spec.Containers[0].Env
	if !slices.Contains(env, corev1.EnvVar{Name: "FINGERPOST_BUDGET_FACTOR", Value: "3"}) {
		t.Errorf("the agent has the variables %v", env)
	}
}

func TestTagOfDigitsIsAccepted(t *testing.T) {
	for _, tag := range []string{"1234567", "0123456"} {
		if out, err := templateText(t, "platform=kind,image.tag="+tag); err != nil || !strings.Contains(out, "image: fingerpost:"+tag+"\n") {
			t.Errorf("no image with the tag %s: %v", tag, err)
		}
	}
}

// Argo CD also renders the chart without access to the cluster.
func TestTemplateEnablesTheControllerWhereInjectionNeedsIt(t *testing.T) {
	for _, c := range []struct {
		version, values string
		want            bool
	}{
		{"1.35", "", true},
		{"1.35", ",controller.enabled=false", false},
		{"1.35", ",injection.method=none", false},
		{"1.36", "", false},
		{"1.36", ",injection.method=webhook", true},
	} {
		out, err := templateText(t, "platform=kind"+c.values, "--kube-version", c.version)
		must(t, err)
		all := names(parse(t, []byte(out)))
		for _, name := range []string{controllerDeployment, "MutatingWebhookConfiguration/fingerpost-inject"} {
			if slices.Contains(all, name) != c.want {
				t.Errorf("Kubernetes %s%s: has %s: %v", c.version, c.values, name, !c.want)
			}
		}
	}
}

// The scheduler ignores all spread constraints on nodes that lack the key of any constraint.
func TestControllerSpreadNeedsNoZoneLabels(t *testing.T) {
	pod := typed[appsv1.Deployment](t, template(t, builtIn), controllerDeployment).Spec.Template.Spec
	if c := pod.TopologySpreadConstraints; len(c) != 1 || c[0].TopologyKey != corev1.LabelHostname {
		t.Fatalf("the spread constraints are %v", c)
	}
	terms := pod.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution
	if len(terms) != 1 || terms[0].PodAffinityTerm.TopologyKey != corev1.LabelTopologyZone {
		t.Errorf("the anti-affinity terms are %v", terms)
	}
}
