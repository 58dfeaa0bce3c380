//go:build integration

package daemonset_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"
)

func agentPod(t *testing.T) (corev1.PodSpec, corev1.Container) {
	t.Helper()
	return agentPodOf(t, base)
}

func agentPodOf(t *testing.T, dir string) (corev1.PodSpec, corev1.Container) {
	t.Helper()
	pod := daemonSet(t, dir).Spec.Template.Spec
	if len(pod.Containers) != 1 {
		t.Fatalf("%d containers, want 1", len(pod.Containers))
	}
	return pod, pod.Containers[0]
}

func TestAgentUsesHostNetworkAndDeclaresNoPorts(t *testing.T) {
	pod, agent := agentPod(t)
	if !pod.HostNetwork {
		t.Error("hostNetwork is off")
	}
	if pod.HostPID || pod.HostIPC {
		t.Error("hostPID or hostIPC is on")
	}
	if len(agent.Ports) != 0 {
		t.Errorf("declares ports %v, which hostNetwork makes host ports", agent.Ports)
	}
}

func TestProbesAreByExec(t *testing.T) {
	_, agent := agentPod(t)
	for name, p := range map[string]*corev1.Probe{"startup": agent.StartupProbe, "liveness": agent.LivenessProbe, "readiness": agent.ReadinessProbe} {
		if p == nil || p.Exec == nil || len(p.Exec.Command) < 2 || p.Exec.Command[0] != "/fingerpost" {
			t.Errorf("%s probe is not fingerpost by exec: %v", name, p)
		}
	}
	if slices.Contains(agent.LivenessProbe.Exec.Command, "--check") {
		t.Error("a stale source would restart the agent")
	}
}

// On a saturated node a container gets only its request. The probe needs about 50 ms of CPU time, and shares the request
// with the agent's own work, so it should be guaranteed ten times as much.
func TestLivenessProbeHasEnoughCPUTimeOnASaturatedNode(t *testing.T) {
	for _, dir := range []string{base, "overlays/kind"} {
		_, agent := agentPodOf(t, dir)
		if ms := int64(agent.LivenessProbe.TimeoutSeconds) * agent.Resources.Requests.Cpu().MilliValue(); ms < 500 {
			t.Errorf("%s: the probe times out after %d ms of guaranteed CPU time, want at least 500", dir, ms)
		}
	}
}

func TestAgentKnowsItsNodeAndPodAndKeepsItsDirectoriesOnTheHost(t *testing.T) {
	pod, agent := agentPod(t)
	for name, field := range map[string]string{
		"NODE_NAME": "spec.nodeName", "POD_NAMESPACE": "metadata.namespace", "POD_NAME": "metadata.name", "POD_UID": "metadata.uid",
	} {
		if !slices.ContainsFunc(agent.Env, func(e corev1.EnvVar) bool {
			return e.Name == name && e.ValueFrom != nil && e.ValueFrom.FieldRef != nil && e.ValueFrom.FieldRef.FieldPath == field
		}) {
			t.Errorf("%s is not %s", name, field)
		}
	}
	// The agent reads FINGERPOST_<FLAG>. For a Service named fingerpost the kubelet sets FINGERPOST_PORT.
	if pod.EnableServiceLinks == nil || *pod.EnableServiceLinks {
		t.Error("Services set variables of the agent")
	}
	onHost := map[string]string{}
	for _, v := range pod.Volumes {
		if v.HostPath != nil {
			onHost[v.Name] = v.HostPath.Path
		}
	}
	for _, dir := range []string{"/run/fingerpost", "/run/fingerpost-admin", "/var/lib/fingerpost"} {
		if !slices.ContainsFunc(agent.VolumeMounts, func(m corev1.VolumeMount) bool {
			return m.MountPath == dir && onHost[m.Name] == dir && !m.ReadOnly
		}) {
			t.Errorf("%s is not the host's", dir)
		}
	}
}

func TestRolloutTakesOneNodeAtATimeAndEveryNodeHasAnAgent(t *testing.T) {
	spec := daemonSet(t, base).Spec
	u := spec.UpdateStrategy.RollingUpdate
	if u == nil || u.MaxUnavailable == nil || u.MaxUnavailable.IntValue() != 1 || u.MaxSurge == nil || u.MaxSurge.IntValue() != 0 {
		t.Errorf("rollout is %v, want maxSurge 0 and maxUnavailable 1", u)
	}
	// An agent that crashes during this time stops the rollout.
	if spec.MinReadySeconds < 5 {
		t.Errorf("the rollout continues %d s after a new agent was ready", spec.MinReadySeconds)
	}
	// Without this the second agent of a node ends at once.
	if _, agent := agentPod(t); !slices.Contains(agent.Args, "--takeover") {
		t.Errorf("a surge without --takeover: %v", agent.Args)
	}
	// Each agent is the first process of its own pid namespace. That is how the probes find the agent of their pod.
	pod, agent := agentPod(t)
	if pod.ShareProcessNamespace != nil && *pod.ShareProcessNamespace {
		t.Error("the containers of the pod share a pid namespace")
	}
	if len(agent.Command) != 0 || len(agent.Args) == 0 || agent.Args[0] != "agent" {
		t.Errorf("the first process is %v %v, want the image's with the argument agent", agent.Command, agent.Args)
	}
	if !slices.ContainsFunc(spec.Template.Spec.Tolerations, func(tol corev1.Toleration) bool {
		return tol.Operator == corev1.TolerationOpExists && tol.Key == "" && tol.Effect == ""
	}) {
		t.Error("some taint keeps the agent off a node")
	}
	if pod.PriorityClassName != "system-node-critical" {
		t.Errorf("the agent is of priority %q, and others may evict it", pod.PriorityClassName)
	}
	for k, v := range spec.Selector.MatchLabels {
		if spec.Template.Labels[k] != v {
			t.Errorf("selector %s=%s does not match the template", k, v)
		}
	}
}

func TestAgentHasNoPrivileges(t *testing.T) {
	_, agent := agentPod(t)
	sc := agent.SecurityContext
	if sc == nil || sc.Capabilities == nil || !slices.Contains(sc.Capabilities.Drop, "ALL") || len(sc.Capabilities.Add) != 0 {
		t.Errorf("capabilities are not dropped: %v", sc)
	}
	if sc.Privileged != nil && *sc.Privileged || sc.AllowPrivilegeEscalation == nil || *sc.AllowPrivilegeEscalation {
		t.Error("privileged, or may become so")
	}
	if sc.ReadOnlyRootFilesystem == nil || !*sc.ReadOnlyRootFilesystem {
		t.Error("the root can be written")
	}
	if sc.SeccompProfile == nil || sc.SeccompProfile.Type != corev1.SeccompProfileTypeRuntimeDefault {
		t.Errorf("seccomp profile is %v", sc.SeccompProfile)
	}
	if agent.Resources.Requests.Memory().IsZero() || agent.Resources.Limits.Memory().IsZero() {
		t.Error("no memory request or limit")
	}
}

func TestAgentReadsNeitherSecretsNorNodes(t *testing.T) {
	want := []string{"customresourcedefinitions", "endpointslices", "grpcroutes", "httproutes", "namespaces", "pods", "referencegrants", "services"}
	var got []string
	for _, role := range objects[rbacv1.ClusterRole](t, base, "ClusterRole") {
		if role.Name == reports {
			continue
		}
		for _, rule := range role.Rules {
			got = append(got, rule.Resources...)
			for _, v := range rule.Verbs {
				if v != "get" && v != "list" && v != "watch" {
					t.Errorf("%v may be %q", rule.Resources, v)
				}
			}
			if slices.Contains(rule.APIGroups, "*") {
				t.Error("all API groups")
			}
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("reads %v, want %v", got, want)
	}
}

// reports is the name of the roles for the objects that the elected agent writes.
const reports = "fingerpost-reports"

func TestAgentWritesEventsStatusesOfRoutesItsLeaseAndPodsOfItsNamespaceAlone(t *testing.T) {
	rules := func(rules []rbacv1.PolicyRule) string {
		text, err := yaml.Marshal(rules)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	roles := objects[rbacv1.ClusterRole](t, base, "ClusterRole")
	i := slices.IndexFunc(roles, func(r rbacv1.ClusterRole) bool { return r.Name == reports })
	if len(roles) != 2 || i < 0 {
		t.Fatalf("%d cluster roles, want one to read and %s", len(roles), reports)
	}
	cluster := []rbacv1.PolicyRule{
		{APIGroups: []string{""}, Resources: []string{"events"}, Verbs: []string{"create"}},
		{APIGroups: []string{"gateway.networking.k8s.io"}, Resources: []string{"httproutes/status", "grpcroutes/status"}, Verbs: []string{"patch"}},
	}
	if got, want := rules(roles[i].Rules), rules(cluster); got != want {
		t.Errorf("in the cluster:\n%s\nwant\n%s", got, want)
	}
	lease := []rbacv1.PolicyRule{
		{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, ResourceNames: []string{reports}, Verbs: []string{"get", "update"}},
		{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, Verbs: []string{"create"}},
	}
	// The policy fingerpost-agent-pods restricts this right.
	pods := []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"patch"}}}
	got := map[string]string{}
	for _, r := range objects[rbacv1.Role](t, base, "Role") {
		if r.Namespace != "fingerpost" {
			t.Errorf("role %s is in the namespace %q", r.Name, r.Namespace)
		}
		got[r.Name] = rules(r.Rules)
	}
	if want := map[string]string{reports: rules(lease), "fingerpost-peer": rules(pods)}; !maps.Equal(got, want) {
		t.Errorf("in its namespace:\n%v\nwant\n%v", got, want)
	}
}

func TestRolesAreBoundToTheAgentsAccount(t *testing.T) {
	account := objects[corev1.ServiceAccount](t, base, "ServiceAccount")[0]
	check := func(role rbacv1.RoleRef, subjects []rbacv1.Subject) {
		t.Helper()
		if len(subjects) != 1 || subjects[0].Name != account.Name || subjects[0].Namespace != account.Namespace {
			t.Errorf("%s is bound to %v, not to %s/%s", role.Name, subjects, account.Namespace, account.Name)
		}
	}
	for _, b := range objects[rbacv1.ClusterRoleBinding](t, base, "ClusterRoleBinding") {
		check(b.RoleRef, b.Subjects)
	}
	for _, b := range objects[rbacv1.RoleBinding](t, base, "RoleBinding") {
		check(b.RoleRef, b.Subjects)
	}
	pod, _ := agentPod(t)
	if pod.ServiceAccountName != account.Name {
		t.Errorf("pod runs as %q", pod.ServiceAccountName)
	}
}

func TestEveryFileIsPartOfAKustomization(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || filepath.Ext(path) != ".yaml" || d.Name() == "kustomization.yaml" || !strings.Contains(path, "/") {
			return err
		}
		text, err := os.ReadFile(filepath.Join(filepath.Dir(path), "kustomization.yaml"))
		if err != nil {
			return nil // no kustomization there
		}
		var k struct {
			Resources []string
			Patches   []struct{ Path string }
		}
		if err := yaml.Unmarshal(text, &k); err != nil {
			return err
		}
		for _, p := range k.Patches {
			k.Resources = append(k.Resources, p.Path)
		}
		if !slices.Contains(k.Resources, d.Name()) {
			t.Errorf("%s is not in the kustomization.yaml beside it", path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// documentedObjects returns the KIND/NAME entries in the first column of the tables in one section of a page.
func documentedObjects(t *testing.T, page, heading string) []string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var listed []string
	for line := range strings.SplitSeq(section, "\n") {
		if cells := strings.Split(line, "|"); len(cells) > 2 && strings.Contains(cells[1], "/") {
			listed = append(listed, strings.Split(strings.TrimSpace(cells[1]), ", ")...)
		}
	}
	return listed
}

func TestEveryInstalledObjectIsDocumented(t *testing.T) {
	listed := slices.Concat(
		documentedObjects(t, "../docs/operations/install.md", "Installed objects"),
		documentedObjects(t, "../docs/reference/rbac.md", "RBAC permissions"),
	)
	// The pages state that each role and admission policy has a binding of the same name, except for one aggregated role.
	for _, object := range listed {
		kind, name, _ := strings.Cut(object, "/")
		isBound := strings.HasSuffix(kind, "Role") || strings.HasSuffix(kind, "AdmissionPolicy")
		if isBound && name != "fingerpost-policies-edit" {
			listed = append(listed, kind+"Binding/"+name)
		}
	}
	slices.Sort(listed)
	all := slices.Concat(rendered(t, production), template(t, everything), template(t, everything+",injection.method=webhook"),
		template(t, everything+",injection.method=none"))
	want := names(all)
	if listed, want = slices.Compact(listed), slices.Compact(want); !slices.Equal(listed, want) {
		t.Errorf("the tables have\n%v\nwant\n%v", listed, want)
	}
	for _, o := range all {
		if o.GetLabels()["app.kubernetes.io/part-of"] != "fingerpost" {
			t.Errorf("%s/%s is not labelled as a part", o.GetKind(), o.GetName())
		}
	}
}

// everything are the values with all parts on.
const everything = "platform=openshift,image.repository=r,image.tag=t,createNamespace=true,podMonitor.enabled=true,prometheusRule.enabled=true,grafanaDashboard.enabled=true,startupTaint.enabled=true,controller.enabled=true,networkPolicy.enabled=true"

func daemonSet(t *testing.T, dir string) appsv1.DaemonSet {
	t.Helper()
	return objects[appsv1.DaemonSet](t, dir, "DaemonSet")[0]
}
