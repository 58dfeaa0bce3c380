//go:build integration

package uninstall_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/uninstall"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// The command is interrupted after its first write of each kind, and then run again.
func TestRemovalGoesOnAfterAnyInterruption(t *testing.T) {
	c := newCluster(t, "one", "two")
	c.installForeign()
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind") + "\n---" + atRunTime)
	c.createSecret(helmRelease(t, "fingerpost"))
	c.startAgents("one", "two")
	c.report("one", `{"removed":7,"mounted":1}`)
	c.report("two", `{"removed":5}`)

	var w writes
	config := w.record(c.Config)
	seen := map[string]bool{}
	var last string
	for done := false; !done; {
		ctx, interrupt := context.WithCancel(t.Context())
		interrupted := ""
		w.after = func(write string) {
			kind := write
			if !strings.HasPrefix(write, "DELETE /api/v1/namespaces/fingerpost") || strings.Count(write, "/") > 4 {
				kind = write[:strings.LastIndex(write, "/")]
			}
			if !seen[kind] && interrupted == "" {
				seen[kind], interrupted = true, write
				interrupt()
			}
		}
		out, err := c.run(ctx, config, nil)
		interrupt()
		switch {
		case interrupted == "" && err == nil:
			done, last = true, out
		case interrupted != "" && err != nil && !strings.Contains(err.Error(), "run the same command again"):
			t.Fatalf("interrupted after %s: %v\n%s", interrupted, err, out)
		case interrupted == "" && err != nil:
			t.Fatalf("%v\n%s", err, out)
		}
	}
	t.Logf("%d interruptions; the last run:\n%s", len(seen), last)
	if left := c.left(); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
	c.checkForeign()
	// The order must hold regardless of interruptions.
	position := -1
	for _, part := range []string{
		"DELETE /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings/fingerpost-inject",
		"DELETE /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies/fingerpost-inject",
		"DELETE /apis/apiregistration.k8s.io/v1/apiservices/",
		"DELETE /apis/apps/v1/namespaces/fingerpost/daemonsets/fingerpost",
		"POST /api/v1/namespaces/fingerpost/pods",
		"DELETE /apis/apps/v1/namespaces/fingerpost/deployments/fingerpost-controller",
		"DELETE /api/v1/namespaces/shop/configmaps/fingerpost-ca",
		"DELETE /apis/rbac.authorization.k8s.io/v1/clusterroles/fingerpost",
		"DELETE /api/v1/namespaces/fingerpost/secrets/sh.helm",
		"DELETE /api/v1/namespaces/fingerpost",
	} {
		i := w.indexOf(part)
		if strings.HasSuffix(part, "namespaces/fingerpost") {
			i = slices.Index(w.all, part)
		}
		if i <= position {
			t.Errorf("%s is write %d, after write %d", part, i, position)
		}
		position = i
	}
	if t.Failed() {
		t.Log(&w)
	}
}

func TestReportSaysWhatHappens(t *testing.T) {
	c := newCluster(t, "one", "two")
	c.installForeign()
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	c.startAgents("one", "two")
	c.report("one", `{"removed":7,"mounted":1}`)
	c.report("two", `{"removed":5}`)
	var w writes
	dry, err := c.run(t.Context(), w.record(c.Config), func(o *uninstall.Options) { o.DryRun = true })
	if err != nil || len(w.all) > 0 {
		t.Errorf("--dry-run: %v, and wrote %q", err, w.all)
	}
	for _, want := range []string{"would delete MutatingAdmissionPolicy fingerpost-inject\n", "would delete DaemonSet fingerpost/fingerpost\n", "would clean 2 nodes",
		"would delete ValidatingAdmissionPolicy fingerpost-inject\n", "nothing was changed", "would delete Namespace fingerpost\n"} {
		if strings.Count(dry, want) != 1 {
			t.Errorf("--dry-run does not say %q once:\n%s", want, dry)
		}
	}
	// The user declines the second prompt, so only injection is disabled.
	questions := 0
	out, err := c.run(t.Context(), c.Config, func(o *uninstall.Options) {
		o.Confirm = func(string) (bool, error) { questions++; return questions == 1, nil }
	})
	if err != uninstall.ErrDeclined || !strings.Contains(out, "the agents still serve existing sidecars") {
		t.Errorf("declined: %v\n%s", err, out)
	}
	left := c.left()
	if !slices.Contains(left, "DaemonSet fingerpost/fingerpost") || !slices.Contains(left, "ValidatingAdmissionPolicy /fingerpost-agent-pods") || slices.ContainsFunc(left, func(o string) bool { return strings.Contains(o, "inject") }) {
		t.Errorf("after the user declined, there is %q", left)
	}
	for _, want := range []string{
		"kubectl label namespace/shop fingerpost.dev/inject-\n", "kubectl -n shop patch deployment/cart --type=merge -p ",
		"shop       deployment/cart  1     sidecar\n", "kubectl -n shop rollout status deployment/cart\n", "servers first",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the output has no %q:\n%s", want, out)
		}
	}
	out, err = c.run(t.Context(), c.Config, nil)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, want := range []string{"one: clean, 7 paths removed; kept the directory /run/fingerpost: still mounted by 1 container\n", "two: clean, 5 paths removed\n", "fingerpost uninstall cluster --cleanup-image fingerpost:kind\n", "never start", "kubectl -n shop delete pod cart-7d4f-x\n", "Fingerpost has been removed.\nThe pods of "} {
		if !strings.Contains(out, want) {
			t.Errorf("the output has no %q:\n%s", want, out)
		}
	}
	t.Log(out)
	if left := c.left(); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
	c.checkForeign()
	// Nothing is left. Given an image, the command cleans the nodes again.
	if out, err := c.run(t.Context(), c.Config, nil); err != nil || !strings.Contains(out, "Fingerpost is not installed") {
		t.Errorf("a second time: %v\n%s", err, out)
	}
	c.report("one", `{"removed":1}`)
	if out, err := c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Image = "mine:1" }); err != nil || !strings.Contains(out, "one: clean, 1 path removed\n") {
		t.Errorf("with an image: %v\n%s", err, out)
	}
	if left := c.left(); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
}

// Kustomize does not prune, so an installation can have objects that only the latest release installs.
func TestLatestReleaseIsRemoved(t *testing.T) {
	dir := releasetest.Source(t, tools.LatestRelease, "daemonset")
	const overlay = "resources: [overlays/kind]\ncomponents: [components/controller]\n"
	if err := os.WriteFile(filepath.Join(dir, "kustomization.yaml"), []byte(overlay), 0o600); err != nil {
		t.Fatal(err)
	}
	c := newCluster(t, "one")
	c.apply(kustomize(t, dir))
	c.startAgents("one")
	c.report("one", `{"removed":5}`)
	if !slices.Contains(c.left(), "ClusterRole /fingerpost-controller") {
		t.Fatalf("the installation has no controller: %q", c.left())
	}
	out, err := c.run(t.Context(), c.Config, nil)
	if err != nil || !strings.Contains(out, "one: clean, 5 paths removed") {
		t.Errorf("%v\n%s", err, out)
	}
	if left := c.left(); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
}

func TestReleaseOfHelmIsRemoved(t *testing.T) {
	c := newCluster(t, "one")
	helm := func(args ...string) {
		t.Helper()
		cmd := exec.Command(harness.Tool(t, "helm"), append(args, "-n", agents, "--kubeconfig", c.Kubeconfig)...)
		for _, name := range []string{"HOME", "HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"} {
			cmd.Env = append(cmd.Env, name+"="+t.TempDir())
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
	}
	install := func() {
		t.Helper()
		helm("install", "fingerpost", "../../../../daemonset/chart", "--create-namespace",
			"--set", "platform=gke,image.repository=registry.example/fingerpost,image.tag=v1,controller.enabled=true,startupTaint.enabled=true",
			"--set", "networkPolicy.enabled=true")
		c.startAgents("one")
	}
	install()
	out, err := c.run(t.Context(), c.Config, nil)
	if err != nil || !strings.Contains(out, "--register-with-taints") {
		t.Errorf("%v\n%s", err, out)
	}
	if left := c.left(); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
	// helm uninstall leaves the namespace and the agents' files on the nodes.
	install()
	c.shell(`kubectl wait --for=condition=Established crd/` + authz.CRDName + ` && kubectl create -f - <<END
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: cart, namespace: default}
spec: {targetRefs: [{kind: Namespace}]}
END`)
	helm("uninstall", "fingerpost", "--no-hooks")
	// Helm keeps the CRD. The user is warned before it is deleted with its policies.
	t.Chdir(t.TempDir())
	out, err = c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.DryRun, o.SkipNodes = true, true })
	written, _ := filepath.Glob("*")
	if err != nil || !strings.Contains(out, "also deletes AuthorizationPolicy default/cart.") || len(written) > 0 {
		t.Errorf("the dry run wrote %q: %v\n%s", written, err, out)
	}
	out, err = c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Image = "registry.example/fingerpost:v1" })
	if err != nil || !strings.Contains(out, "one: clean") {
		t.Errorf("after helm uninstall: %v\n%s", err, out)
	}
	if left := c.left(); len(left) > 0 {
		t.Errorf("left after helm uninstall: %q", left)
	}
}

func TestIncompleteRemovalsAreCompleted(t *testing.T) {
	c := newCluster(t, "one")
	install := func() {
		t.Helper()
		c.apply(kustomize(t, "../../../../daemonset/overlays/kind") + "\n---\n" + strings.ReplaceAll(atRunTime, "namespace: shop", "namespace: default"))
		c.startAgents("one")
	}
	remove := func(image string) (string, error) {
		t.Helper()
		return c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Image = image })
	}
	check := func(what string) {
		t.Helper()
		if left := c.left(); len(left) > 0 {
			t.Fatalf("%s: left: %q", what, left)
		}
	}
	// kubectl delete -k deletes the namespace first, which hangs because the APIService is unavailable.
	install()
	if err := c.Client.CoreV1().Namespaces().Delete(t.Context(), agents, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if out, err := remove(""); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	check("after the namespace was deleted")

	// The DaemonSet and the controller were deleted, so the image is unknown.
	install()
	err1 := c.Client.AppsV1().DaemonSets(agents).Delete(t.Context(), "fingerpost", metav1.DeleteOptions{})
	err2 := c.Client.AppsV1().Deployments(agents).Delete(t.Context(), "fingerpost-controller", metav1.DeleteOptions{})
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	var w writes
	if out, err := c.run(t.Context(), w.record(c.Config), nil); err == nil || !strings.Contains(err.Error(), "set --cleanup-image") || len(w.all) > 0 {
		t.Errorf("without an image: %v, wrote %q\n%s", err, w.all, out)
	}
	if out, err := remove("fingerpost:kind"); err != nil || !strings.Contains(out, "one: clean") {
		t.Fatalf("%v\n%s", err, out)
	}
	check("after the DaemonSet was deleted")
}

func TestNodeWithoutAnAnswerIsNamed(t *testing.T) {
	c := newCluster(t, "one", deadNode)
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	c.startAgents("one", deadNode)
	c.report("one", `{"removed":7}`)
	out, err := c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Timeout = 5 * time.Second })
	if err == nil || !strings.Contains(err.Error(), "node dead was not cleaned within 5s: the node is not ready: Kubelet stopped") {
		t.Errorf("%v\n%s", err, out)
	}
	if !strings.Contains(out, "one: clean, 7 paths removed") || !strings.Contains(out, "Once these nodes have recovered, clean the nodes again: fingerpost uninstall cluster --cleanup-image fingerpost:kind") {
		t.Errorf("the output is:\n%s", out)
	}
	if left := c.left(); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
}

func TestNodesAreCleanedWithAnImageThatRuns(t *testing.T) {
	c := newCluster(t, "one", "two")
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	setReady := func(node string) {
		t.Helper()
		list, err := c.Client.CoreV1().Pods(agents).List(t.Context(), metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
		if err != nil {
			t.Fatal(err)
		}
		c.SetReady(t, &list.Items[0], true, "10.0.0.1")
	}
	check := func(when, flag, want string) {
		t.Helper()
		out, err := c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.DryRun, o.Image = true, flag })
		if err != nil || !strings.Contains(out, "with image "+want+"\n") {
			t.Errorf("%s: want image %s: %v\n%s", when, want, err, out)
		}
	}
	c.startAgents("one")
	c.shell("kubectl -n fingerpost set image daemonset/fingerpost '*=fingerpost:next'")
	c.startAgents("two")
	check("no agent is ready", "", "fingerpost:next")
	setReady("one")
	check("only the old agent is ready", "", "fingerpost:kind")
	check("with --cleanup-image", "fingerpost:next", "fingerpost:next")
	setReady("two")
	check("a new agent is ready", "", "fingerpost:next")
	if out, err := c.run(t.Context(), c.Config, nil); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestNodesThatTheAgentsAvoidGetNoCleanupPod(t *testing.T) {
	c := newCluster(t, "one", "other-pool", "s390x", "windows")
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	c.shell(`kubectl label node one s390x pool=a && kubectl label node s390x kubernetes.io/arch=s390x &&
		kubectl label node windows --overwrite kubernetes.io/os=windows &&
		kubectl -n fingerpost patch daemonset fingerpost -p '{"spec": {"template": {"spec": {"nodeSelector": {"pool": "a"},
		"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
		{"matchExpressions": [{"key": "kubernetes.io/arch", "operator": "NotIn", "values": ["s390x"]}]}]}}}}}}}'`)
	// The selection must outlive the DaemonSet.
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	w := writes{after: func(write string) {
		if strings.HasSuffix(write, "/daemonsets/fingerpost") {
			interrupt()
		}
	}}
	if out, err := c.run(ctx, w.record(c.Config), nil); err == nil {
		t.Fatalf("the command was not interrupted:\n%s", out)
	}
	out, err := c.run(t.Context(), c.Config, nil)
	if err != nil || !strings.Contains(out, "cleaning 1 node ") || !strings.Contains(out, "one: clean") ||
		!strings.Contains(out, "excludes 2 nodes") {
		t.Errorf("%v\n%s", err, out)
	}
	out, err = c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Image = "fingerpost:kind" })
	if err != nil || !strings.Contains(out, "cleaning 3 nodes") {
		t.Errorf("the printed command does not clean all Linux nodes: %v\n%s", err, out)
	}
}

func TestNothingIsChangedWithoutAllRights(t *testing.T) {
	c := newCluster(t, "one")
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	role := &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "reader"}, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{"*"}, Resources: []string{"*"}, Verbs: []string{"list", "get", "create", "patch"}},
		{APIGroups: []string{"", "rbac.authorization.k8s.io", "admissionregistration.k8s.io"}, Resources: []string{"*"}, Verbs: []string{"delete"}},
	}}
	if _, err := c.Client.RbacV1().ClusterRoles().Create(t.Context(), role, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	binding := &rbacv1.ClusterRoleBinding{
		ObjectMeta: role.ObjectMeta, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role.Name},
		Subjects: []rbacv1.Subject{{Kind: "User", Name: "ann"}},
	}
	if _, err := c.Client.RbacV1().ClusterRoleBindings().Create(t.Context(), binding, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	var w writes
	for user, want := range map[string][]string{
		"ann": {"delete daemonsets.apps in fingerpost", "delete flowschemas.flowcontrol.apiserver.k8s.io"},
		"bob": {"list pods", "list mutatingadmissionpolicies.admissionregistration.k8s.io"},
	} {
		rig.Eventually(t, time.Minute, func() error { // until the role takes effect
			out, err := c.run(t.Context(), w.record(c.configOf(user)), nil)
			if err == nil || len(w.all) > 0 {
				t.Fatalf("%s: %v, wrote %q\n%s", user, err, w.all, out)
			}
			for _, right := range want {
				if !strings.Contains(err.Error(), right) {
					return err
				}
			}
			if user == "ann" && strings.Contains(err.Error(), "clusterroles") {
				return err
			}
			return nil
		})
	}
	if out, err := c.run(t.Context(), c.Config, nil); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestForeignObjectsKeepTheNamespace(t *testing.T) {
	c := newCluster(t, "one")
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	c.createSecret(helmRelease(t, "fingerpost"))
	c.createSecret(helmRelease(t, "others"))
	out, err := c.run(t.Context(), c.Config, nil)
	if err != nil || !strings.Contains(out, "kept Namespace fingerpost: it still contains Secret fingerpost/sh.helm.release.v1.others.v1") {
		t.Errorf("%v\n%s", err, out)
	}
	if left := c.left(); !slices.Equal(left, []string{"Namespace /fingerpost", "Secret fingerpost/sh.helm.release.v1.others.v1"}) {
		t.Errorf("left: %q", left)
	}
	if err := c.Client.CoreV1().Secrets(agents).Delete(t.Context(), "sh.helm.release.v1.others.v1", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if out, err := c.run(t.Context(), c.Config, nil); err != nil || len(c.left()) > 0 {
		t.Errorf("%v\n%s", err, out)
	}
}

// sidecarInManifest is a workload whose new pods would wait for an agent forever.
const sidecarInManifest = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: default}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: db}]
      volumes: [{name: fingerpost-sockets, hostPath: {path: /run/fingerpost}}]
`

func TestSidecarInAManifestStopsTheRemoval(t *testing.T) {
	c := newCluster(t, "one")
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	c.apply(sidecarInManifest)
	t.Cleanup(func() {
		_ = c.Client.AppsV1().StatefulSets("default").Delete(context.Background(), "db", metav1.DeleteOptions{})
	})
	var w writes
	if out, err := c.run(t.Context(), w.record(c.Config), nil); err == nil || !strings.Contains(err.Error(), "default/statefulset/db") || len(w.all) > 0 {
		t.Errorf("%v, wrote %q\n%s", err, w.all, out)
	}
	if out, err := c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Force = true }); err != nil || len(c.left()) > 0 {
		t.Errorf("%v\n%s", err, out)
	}
}
