//go:build integration

package daemonset_test

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// injects are the objects that inject sidecars.
var injects = []string{
	"MutatingAdmissionPolicy/fingerpost-inject", "MutatingAdmissionPolicyBinding/fingerpost-inject", "MutatingAdmissionPolicyBinding/fingerpost-inject-namespaces",
	"ValidatingAdmissionPolicy/fingerpost-inject", "ValidatingAdmissionPolicyBinding/fingerpost-inject",
	"ValidatingAdmissionPolicy/fingerpost-inject-tls", "ValidatingAdmissionPolicyBinding/fingerpost-inject-tls",
	"MutatingAdmissionPolicy/fingerpost-inject-tls-workloads", "MutatingAdmissionPolicyBinding/fingerpost-inject-tls-workloads",
	"ValidatingAdmissionPolicy/fingerpost-inject-tls-namespaces", "ValidatingAdmissionPolicyBinding/fingerpost-inject-tls-namespaces",
	"ValidatingAdmissionPolicy/fingerpost-inject-tls-workloads", "ValidatingAdmissionPolicyBinding/fingerpost-inject-tls-workloads",
	"MutatingAdmissionPolicy/fingerpost-inject-workloads", "MutatingAdmissionPolicyBinding/fingerpost-inject-workloads",
	"ValidatingAdmissionPolicy/fingerpost-inject-quotas", "ValidatingAdmissionPolicyBinding/fingerpost-inject-quotas",
	"ValidatingAdmissionPolicy/fingerpost-inject-limitranges", "ValidatingAdmissionPolicyBinding/fingerpost-inject-limitranges",
	"ValidatingAdmissionPolicy/fingerpost-inject-settings", "ValidatingAdmissionPolicyBinding/fingerpost-inject-settings",
	"ValidatingAdmissionPolicy/fingerpost-inject-rate-limits", "ValidatingAdmissionPolicyBinding/fingerpost-inject-rate-limits",
	"ValidatingAdmissionPolicy/fingerpost-inject-workloads", "ValidatingAdmissionPolicyBinding/fingerpost-inject-workloads",
}

func TestOverlayKindTakesTheImageThatWasLoadedAndInjects(t *testing.T) {
	pod, agent := agentPodOf(t, kind)
	for _, c := range append(pod.InitContainers, agent) {
		if c.Image != "fingerpost:kind" || c.ImagePullPolicy != corev1.PullIfNotPresent {
			t.Errorf("%s: image %s, pulled %s: want fingerpost:kind of the node", c.Name, c.Image, c.ImagePullPolicy)
		}
	}
	// A new cluster has no CRDs, and the injection needs none.
	want := slices.Concat(names(rendered(t, base)), injects)
	slices.Sort(want)
	if got := names(rendered(t, kind)); !slices.Equal(got, want) {
		t.Errorf("objects are\n%v\nwant those of the base and of the injection\n%v", got, want)
	}
}

func TestOverlayProductionAddsAPodMonitorAQuotaAndTheInjection(t *testing.T) {
	want := append(slices.Concat(names(rendered(t, base)), injects), "PodMonitor/fingerpost", "ResourceQuota/fingerpost")
	slices.Sort(want)
	list := rendered(t, production)
	if got := names(list); !slices.Equal(got, want) {
		t.Errorf("objects are\n%v\nwant\n%v", got, want)
	}
	pod, agent := agentPodOf(t, production)
	if !pod.HostNetwork || len(agent.Ports) != 0 {
		t.Errorf("ports %v, which hostNetwork makes host ports", agent.Ports)
	}
	// Prometheus scrapes the agent at the node's address.
	i := slices.IndexFunc(agent.Env, func(e corev1.EnvVar) bool { return e.Name == "FINGERPOST_HTTP_ADDRESS" })
	if i < 0 || agent.Env[i].Value != ":9641" {
		t.Fatalf("the agent listens only on loopback: %v", agent.Env)
	}
	monitor := list[slices.IndexFunc(list, func(o *unstructured.Unstructured) bool { return o.GetKind() == "PodMonitor" })]
	text, err := yaml.Marshal(monitor.Object)
	if err != nil {
		t.Fatal(err)
	}
	var m struct {
		Spec struct {
			Selector            struct{ MatchLabels map[string]string }
			PodMetricsEndpoints []struct {
				Path        string
				Relabelings []struct {
					SourceLabels                    []string
					Regex, TargetLabel, Replacement string
				}
			}
		}
	}
	if err := yaml.Unmarshal(text, &m); err != nil {
		t.Fatal(err)
	}
	if len(m.Spec.PodMetricsEndpoints) != 1 {
		t.Fatalf("%d endpoints, want 1", len(m.Spec.PodMetricsEndpoints))
	}
	for address, want := range map[string]string{"10.0.0.7": "10.0.0.7:9641", "fd00::7": "[fd00::7]:9641"} {
		target := address
		for _, r := range m.Spec.PodMetricsEndpoints[0].Relabelings {
			re := regexp.MustCompile("^(?:" + r.Regex + ")$") // as Prometheus anchors it
			if r.TargetLabel == "__address__" && slices.Equal(r.SourceLabels, []string{"__meta_kubernetes_pod_ip"}) && re.MatchString(address) {
				target = re.ReplaceAllString(address, r.Replacement)
			}
		}
		if target != want {
			t.Errorf("a pod at %s is scraped at %s, want %s", address, target, want)
		}
	}
	template := daemonSet(t, production).Spec.Template.Labels
	for k, v := range m.Spec.Selector.MatchLabels {
		if template[k] != v {
			t.Errorf("the monitor looks for %s=%s, which the pods lack: %v", k, v, template)
		}
	}
}

func TestComponentStartupTaintAddsItsRoleAndPolicy(t *testing.T) {
	want := append(names(rendered(t, base)), "ClusterRole/fingerpost-startup-taint", "ClusterRoleBinding/fingerpost-startup-taint",
		"ValidatingAdmissionPolicy/fingerpost-startup-taint", "ValidatingAdmissionPolicyBinding/fingerpost-startup-taint")
	slices.Sort(want)
	if got := names(rendered(t, startupTaint)); !slices.Equal(got, want) {
		t.Errorf("objects are\n%v\nwant\n%v", got, want)
	}
	lifts := corev1.EnvVar{Name: "FINGERPOST_LIFT_TAINT", Value: "true"}
	if _, agent := agentPodOf(t, startupTaint); !slices.Contains(agent.Env, lifts) {
		t.Errorf("the agent does not remove the taint: %v", agent.Env)
	}
	if _, agent := agentPod(t); slices.Contains(agent.Env, lifts) {
		t.Error("the base also removes the taint, without the RBAC permission")
	}
}

func TestComponentIdentityAddsOneCapabilityAndItsFlag(t *testing.T) {
	const dir = "testdata/identity"
	if got, want := names(rendered(t, dir)), names(rendered(t, base)); !slices.Equal(got, want) {
		t.Errorf("objects are\n%v\nwant\n%v", got, want)
	}
	with, without := daemonSet(t, dir), daemonSet(t, base)
	capabilities := with.Spec.Template.Spec.Containers[0].SecurityContext.Capabilities
	if !slices.Equal(capabilities.Add, []corev1.Capability{"NET_ADMIN"}) {
		t.Errorf("capabilities added: %v", capabilities.Add)
	}
	capabilities.Add = nil
	removeIdentityFlag(t, &with.Spec.Template.Spec.Containers[0])
	if !reflect.DeepEqual(with.Spec, without.Spec) {
		t.Errorf("more differs:\n%v\nfrom\n%v", with.Spec, without.Spec)
	}
}

// removeIdentityFlag removes the variable with which an agent rejects unauthenticated clients.
func removeIdentityFlag(t *testing.T, agent *corev1.Container) {
	t.Helper()
	i := slices.Index(agent.Env, corev1.EnvVar{Name: "FINGERPOST_IDENTITY", Value: "true"})
	if i < 0 {
		t.Fatalf("the agent has the variables %v", agent.Env)
	}
	agent.Env = slices.Delete(agent.Env, i, i+1)
}

// The documented installation enables all kernel components. The agent container has only the privileges listed in
// docs/operations/install.md; an init container does the privileged setup.
func TestOverlaysHaveTheKernelPartsOn(t *testing.T) {
	for _, dir := range []string{kind, production} {
		pod, agent := agentPodOf(t, dir)
		sc := agent.SecurityContext
		if !slices.Equal(sc.Capabilities.Add, []corev1.Capability{"BPF", "NET_ADMIN"}) || !slices.Equal(sc.Capabilities.Drop, []corev1.Capability{"ALL"}) {
			t.Errorf("%s: capabilities are %+v", dir, sc.Capabilities)
		}
		if sc.Privileged != nil && *sc.Privileged || sc.AllowPrivilegeEscalation == nil || *sc.AllowPrivilegeEscalation {
			t.Errorf("%s: the agent is privileged, or may become so", dir)
		}
		// The default profile of containerd denies writes to the bpf file system.
		if sc.AppArmorProfile == nil || sc.AppArmorProfile.Type != corev1.AppArmorProfileTypeUnconfined {
			t.Errorf("%s: AppArmor: %v", dir, sc.AppArmorProfile)
		}
		if !slices.Contains(agent.Env, corev1.EnvVar{Name: "FINGERPOST_REDIRECT", Value: "true"}) {
			t.Errorf("%s: nothing is redirected", dir)
		}
		cgroups := corev1.VolumeMount{Name: "cgroups", MountPath: "/host/sys/fs/cgroup"}
		if !slices.ContainsFunc(agent.VolumeMounts, func(m corev1.VolumeMount) bool { return reflect.DeepEqual(m, cgroups) }) {
			t.Errorf("%s: mounts are %+v", dir, agent.VolumeMounts)
		}
		// The agent sees only its own directory in the bpf file system, which also holds the maps of CNI plugins. A
		// hostPath volume for it would block the pod on nodes without a bpf file system.
		for _, v := range pod.Volumes {
			if v.HostPath != nil && strings.HasPrefix(v.HostPath.Path, "/sys/fs/bpf") {
				t.Errorf("%s: volume %+v", dir, v)
			}
		}
		const pins = "/run/fingerpost-admin/bpf" // below the volume admin
		if !slices.Contains(agent.Env, corev1.EnvVar{Name: "FINGERPOST_REDIRECT_DIR", Value: pins}) {
			t.Errorf("%s: variables are %+v", dir, agent.Env)
		}
		if len(pod.InitContainers) != 1 || !slices.Equal(pod.InitContainers[0].Args, []string{"mount-bpffs", "--mount-namespace=/host/proc/1/ns/mnt", "--pins=" + pins}) {
			t.Errorf("%s: init containers are %+v", dir, pod.InitContainers)
		}
	}
}

// Kustomizations written for older overlays can list components that the overlay now includes, in any order.
func TestComponentsThatAreListedAgainChangeNothing(t *testing.T) {
	want := rendered(t, production)
	same := func(dir, what string) {
		t.Helper()
		if got := rendered(t, dir); !reflect.DeepEqual(got, want) {
			t.Errorf("%s is not what %s is: objects\n%v\nand\n%v", what, production, names(got), names(want))
		}
	}
	same("overlays/kernel", "overlays/kernel")
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for _, list := range []string{"identity", "observe", "injection", "identity redirect", "redirect injection observe identity"} {
		dir := t.TempDir()
		up, err := filepath.Rel(dir, here)
		if err != nil {
			t.Fatal(err)
		}
		text := "resources:\n- " + filepath.Join(up, production) + "\ncomponents:\n"
		for c := range strings.FieldsSeq(list) {
			text += "- " + filepath.Join(up, "components", c) + "\n"
		}
		if err := os.WriteFile(filepath.Join(dir, "kustomization.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		same(dir, production+" with "+list)
	}
}

func TestComponentObserveAddsTwoCapabilitiesAndACgroupMount(t *testing.T) {
	const dir = "testdata/observe"
	if got, want := names(rendered(t, dir)), names(rendered(t, base)); !slices.Equal(got, want) {
		t.Errorf("objects are\n%v\nwant\n%v", got, want)
	}
	with, without := daemonSet(t, dir), daemonSet(t, base)
	pod := &with.Spec.Template.Spec
	agent := &pod.Containers[0]
	if caps := agent.SecurityContext.Capabilities; !slices.Equal(caps.Add, []corev1.Capability{"BPF", "NET_ADMIN"}) {
		t.Errorf("capabilities added: %v", caps.Add)
	}
	agent.SecurityContext.Capabilities.Add = nil
	removeIdentityFlag(t, agent)
	agent.Env = slices.DeleteFunc(agent.Env, func(v corev1.EnvVar) bool { return v.Name == "FINGERPOST_SIDECAR_PRIORITY" })
	for _, v := range pod.Volumes {
		if v.Name == "cgroups" && (v.HostPath == nil || v.HostPath.Path != "/sys/fs/cgroup") {
			t.Errorf("cgroups are %+v", v)
		}
	}
	mounts, volumes := len(agent.VolumeMounts), len(pod.Volumes)
	agent.VolumeMounts = slices.DeleteFunc(agent.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == "cgroups" })
	pod.Volumes = slices.DeleteFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Name == "cgroups" })
	if len(agent.VolumeMounts) != mounts-1 || len(pod.Volumes) != volumes-1 || !reflect.DeepEqual(with.Spec, without.Spec) {
		t.Errorf("more differs, or less:\n%v\nfrom\n%v", with.Spec, without.Spec)
	}
}
