//go:build integration

package preflight_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

func checkNoFinding(t *testing.T, r *preflight.Report, about string) {
	t.Helper()
	for _, f := range r.Findings {
		if f.About == about {
			t.Errorf("unexpected finding %+v", f)
		}
	}
}

// TestReportFollowsTheCluster installs Fingerpost step by step, and checks the report after each step.
func TestReportFollowsTheCluster(t *testing.T) {
	s := harness.StartAPIServer(t)
	create := metav1.CreateOptions{}
	// The reconciler creates this Service, and some test servers have none.
	if _, err := s.Client.CoreV1().Services("default").Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "kubernetes"}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 443}}},
	}, create); err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}

	r := check(t, s.Config, "fingerpost")
	checkFinding(t, r, "native sidecars", preflight.Good, "v1.37")
	checkFinding(t, r, "EndpointSlices", preflight.Good)
	checkFinding(t, r, "HTTPRoutes", preflight.Note, "CRDs")
	checkFinding(t, r, "MutatingAdmissionPolicies", preflight.Good)
	checkFinding(t, r, "refusals", preflight.Good, "not installed")
	checkFinding(t, r, "injection", preflight.Good, "not installed")
	checkFinding(t, r, "IP families", preflight.Good, "IPv4")
	checkFinding(t, r, "other meshes", preflight.Good)
	checkFinding(t, r, "agents", preflight.Note, "not installed; 0 nodes", "DaemonSet fingerpost/fingerpost")
	checkFinding(t, r, "namespaces", preflight.Good, "not enabled in any")
	checkFinding(t, r, "rights of the agents", preflight.Good, "not installed")
	if r.Missing() != 0 || r.Cluster == "" {
		t.Errorf("%+v", r)
	}
	pods, err := s.Client.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{})
	if err != nil || len(pods.Items) != 0 {
		t.Errorf("the check left pods: %v, %v", pods.Items, err)
	}

	// If the mutating policy has no binding, the API server denies every labeled pod.
	install(t, s, "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding", "MutatingAdmissionPolicy")
	rig.Eventually(t, time.Minute, func() error {
		r := check(t, s.Config, "fingerpost")
		if err := finding(r, "refusals", preflight.Good, "is active"); err != nil {
			return err
		}
		return finding(r, "injection", preflight.Missing, "both policies")
	})
	install(t, s, "MutatingAdmissionPolicyBinding")
	rig.Eventually(t, time.Minute, func() error {
		return finding(check(t, s.Config, "fingerpost"), "injection", preflight.Good, "active")
	})

	// Set up an agent on one of three nodes, a Windows node, and an account without RBAC permissions.
	node := func(name, os, kernel string) {
		_, err := s.Client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelOSStable: os}},
			Status:     corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{KernelVersion: kernel, OperatingSystem: os}},
		}, create)
		if err != nil {
			t.Fatal(err)
		}
	}
	node("n1", "linux", "6.12.1-generic")
	node("n2", "linux", "5.4.0-150")
	node("n3", "linux", "6.12.1-generic")
	node("w1", "windows", "10.0")

	// Known network plugins are reported, with the known problems of their version.
	checkFinding(t, r, "network plugin", preflight.Good, "no known plugin")
	daemons := func(name, image string) {
		labels := map[string]string{"k8s-app": name}
		d := &appsv1.DaemonSet{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "kube-system", Labels: labels},
			Spec: appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: name, Image: image}}},
			}},
		}
		_ = s.Client.AppsV1().DaemonSets(d.Namespace).Delete(t.Context(), name, metav1.DeleteOptions{})
		if _, err := s.Client.AppsV1().DaemonSets(d.Namespace).Create(t.Context(), d, create); err != nil {
			t.Fatal(err)
		}
	}
	daemons("kindnet", "docker.io/kindest/kindnetd:v20250512-df8de77b")
	checkFinding(t, check(t, s.Config, "fingerpost"), "network plugin", preflight.Good, "kindnet v20250512")
	if err := s.Client.AppsV1().DaemonSets("kube-system").Delete(t.Context(), "kindnet", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ image, want string }{
		{"localhost:5000/cilium/cilium:v1.17.4@sha256:" + strings.Repeat("a", 64), "Cilium v1.17.4"},
		{"quay.io/cilium/cilium", "Cilium (DaemonSet kube-system/cilium)"},
	} {
		daemons("cilium", test.image)
		checkFinding(t, check(t, s.Config, "fingerpost"), "network plugin", preflight.Good, test.want)
	}
	if _, err := s.Client.CoreV1().ConfigMaps("kube-system").Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "cilium-config"}, Data: map[string]string{"enable-endpoint-routes": "false"},
	}, create); err != nil {
		t.Fatal(err)
	}
	checkFinding(t, check(t, s.Config, "fingerpost"), "network plugin", preflight.Note, "endpointRoutes.enabled=true")
	ns := s.Namespace(t)
	labels := map[string]string{"app.kubernetes.io/name": "fingerpost"}
	_, err = s.Client.AppsV1().DaemonSets(ns).Create(t.Context(), &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Name: "fingerpost"},
		Spec: appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "agent", Image: "fingerpost"}}},
		}},
	}, create)
	if err != nil {
		t.Fatal(err)
	}
	s.SetReady(t, s.CreatePod(t, podtest.NewAgent(ns, "agent-1", "n1")), true)
	s.SetReady(t, s.CreatePod(t, podtest.NewAgent(ns, "agent-2", "n2")), false)
	r = check(t, s.Config, ns)
	checkFinding(t, r, "agents", preflight.Missing, "2 of 3 nodes", "n2, n3", "cannot start")
	checkFinding(t, r, "Windows nodes", preflight.Note, "w1")
	checkFinding(t, r, "kernel of 1 nodes", preflight.Note, "5.4.0-150", "observe (requires 5.9)", "redirect (requires 5.14)", "strict mode (requires 5.15)", "estimated")
	checkFinding(t, r, "kernel of 2 nodes", preflight.Good, "6.12.1", "estimated")
	checkFinding(t, r, "rights of the agents", preflight.Missing, "system:serviceaccount:"+ns+":fingerpost cannot list pods", "watch endpointslices.discovery.k8s.io", "create events")
	rules := []rbacv1.PolicyRule{
		{APIGroups: []string{""}, Resources: []string{"pods", "services", "namespaces"}, Verbs: []string{"list", "watch"}},
		{APIGroups: []string{"discovery.k8s.io"}, Resources: []string{"endpointslices"}, Verbs: []string{"watch"}},
	}
	bind(t, s, ns, "fingerpost", rules)
	rig.Eventually(t, time.Minute, func() error {
		return finding(check(t, s.Config, ns), "rights of the agents", preflight.Note, "watch httproutes.gateway.networking.k8s.io", "create events")
	})

	// Namespaces with pods that cannot be injected.
	asks := func(labels map[string]string, annotations map[string]string) string {
		made, err := s.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{GenerateName: "asks-", Labels: labels, Annotations: annotations}}, create)
		if err != nil {
			t.Fatal(err)
		}
		app := map[string]string{"app": "a", injection.Label: injection.Envoy}
		_, err = s.Client.AppsV1().Deployments(made.Name).Create(t.Context(), &appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Name: "a"},
			Spec: appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: app}, Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: app}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app"}}},
			}},
		}, create)
		if err != nil {
			t.Fatal(err)
		}
		return made.Name
	}
	fine := asks(nil, nil)
	warned := asks(map[string]string{"pod-security.kubernetes.io/warn": "baseline"}, nil)
	strict := asks(map[string]string{"pod-security.kubernetes.io/enforce": "restricted"}, nil)
	istio := asks(map[string]string{"istio-injection": "enabled"}, nil)
	r = check(t, s.Config, ns)
	checkFinding(t, r, "namespace "+fine, preflight.Good)
	checkFinding(t, r, "namespace "+warned, preflight.Note, "warn or audit mode")
	checkFinding(t, r, "namespace "+strict, preflight.Missing, "enforces Pod Security restricted", "hostPath")
	checkFinding(t, r, "namespace "+istio, preflight.Missing, "mesh of Istio")
	// The API server denies pods that mount the socket, as the report predicts.
	pod := podtest.New(strict, "p", podtest.Container("app"),
		podtest.Label(injection.Label, injection.Envoy), podtest.Annotation(injection.ConnectionAnnotation, injection.Socket))
	_, err = s.Client.CoreV1().Pods(strict).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err == nil || !strings.Contains(err.Error(), "hostPath") {
		t.Errorf("Pod Security returned %v", err)
	}

	none := admissionv1.SideEffectClassNone
	url := "https://127.0.0.1:1/inject"
	_, err = s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Create(t.Context(), &admissionv1.MutatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: "istio-sidecar-injector"},
		Webhooks: []admissionv1.MutatingWebhook{{
			Name: "sidecar-injector.istio.io", AdmissionReviewVersions: []string{"v1"}, SideEffects: &none,
			ClientConfig: admissionv1.WebhookClientConfig{URL: &url},
		}},
	}, create)
	if err != nil {
		t.Fatal(err)
	}
	checkFinding(t, check(t, s.Config, ns), "other meshes", preflight.Note, "Istio (webhook istio-sidecar-injector)")

	// Checks that the account lacks permissions for are reported as Unknown.
	bind(t, s, ns, "little", nil)
	config := rest.CopyConfig(s.Config)
	config.Impersonate = rest.ImpersonationConfig{UserName: "system:serviceaccount:" + ns + ":little", Groups: []string{"system:serviceaccounts", "system:authenticated"}}
	r = check(t, config, ns)
	defer harness.CloseIdleConnections(config)
	for _, about := range []string{"namespaces", "other meshes", "agents"} {
		checkFinding(t, r, about, preflight.Unknown, "missing RBAC permission")
	}
	checkFinding(t, r, "injection", preflight.Unknown, "failed to create a dry-run pod")
	checkFinding(t, r, "rights of the agents", preflight.Unknown, "missing RBAC permission")

	// The agents' service account can review its own permissions, as it does in an agent pod.
	config.Impersonate.UserName = "system:serviceaccount:" + ns + ":fingerpost"
	checkFinding(t, check(t, config, ns), "rights of the agents", preflight.Note, config.Impersonate.UserName+" cannot watch httproutes")
}

// install creates the injection policy objects of the given kinds.
func install(t *testing.T, s *harness.APIServer, kinds ...string) {
	t.Helper()
	text, err := injection.Policies(injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	client, err := dynamic.NewForConfig(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var u unstructured.Unstructured
		if err := yaml.Unmarshal([]byte(document), &u.Object); err != nil {
			t.Fatal(err)
		}
		if !slices.Contains(kinds, u.GetKind()) {
			continue
		}
		resource := strings.ToLower(strings.Replace(u.GetKind()+"s", "Policys", "Policies", 1))
		if _, err := client.Resource(schema.GroupVersionResource{Group: "admissionregistration.k8s.io", Version: "v1", Resource: resource}).Create(t.Context(), &u, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

func bind(t *testing.T, s *harness.APIServer, namespace, account string, rules []rbacv1.PolicyRule) {
	t.Helper()
	name := namespace + "-" + account
	_, err := s.Client.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: name}, Rules: rules}, metav1.CreateOptions{})
	if err == nil {
		_, err = s.Client.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: name},
			Subjects:   []rbacv1.Subject{{Kind: "ServiceAccount", Name: account, Namespace: namespace}},
		}, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
}
