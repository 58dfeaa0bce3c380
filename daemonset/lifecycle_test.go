//go:build integration

package daemonset_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/tools"
)

// Without a kubelet, hooks would never finish.
const (
	upgrade   = "helm upgrade --no-hooks --install fingerpost -n fingerpost --create-namespace --set platform=kind "
	rollback  = "helm rollback fingerpost -n fingerpost "
	uninstall = "helm uninstall --no-hooks fingerpost -n fingerpost"
)

// The steps of each version share an API server, and each leaves it without a release.
func TestReleaseLifecycle(t *testing.T) {
	latest := releasetest.Source(t, tools.LatestRelease, "daemonset/chart")
	for version, hasMutatingPolicy := range map[string]bool{"1.34": false, "1.37": true} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, version)
			t.Run("first installation", func(t *testing.T) { checkFirstInstallation(t, c, hasMutatingPolicy) })
			t.Run("without the controller", func(t *testing.T) {
				checkUpgradeWithoutController(t, c, latest, hasMutatingPolicy)
			})
			t.Run("with the controller", func(t *testing.T) { checkUpgradeWithController(t, c, latest) })
			t.Run("all values", func(t *testing.T) { checkUpgradeFromRelease(t, c, latest) })
			if hasMutatingPolicy {
				t.Run("hooks", func(t *testing.T) { checkHooks(t, c, latest) })
			} else {
				t.Run("strict mode", func(t *testing.T) { checkStrictFailsClosed(t, c) })
			}
		})
	}
}

// checkUpgradeFromRelease upgrades with every value that the release's values.yaml sets, and rolls back. Neither step
// changes whether detected ports are balanced, which a first installation enables.
func checkUpgradeFromRelease(t *testing.T, c *cluster, chart string) {
	values := " -f " + filepath.Join(chart, "values.yaml") + " --set controller.enabled=true"
	for _, line := range []string{upgrade + chart + values, upgrade + "chart --reuse-values" + values, rollback + "1"} {
		c.run(t, line)
		c.checkControllerService(t)
		c.checkBalancesDetectedPorts(t, true)
	}
	c.run(t, uninstall)
}

func checkFirstInstallation(t *testing.T, c *cluster, hasMutatingPolicy bool) {
	readme, err := os.ReadFile("../README.md")
	must(t, err)
	install := string(regexp.MustCompile(`(?m)^helm install [^#\n]*`).Find(readme))
	// No pod becomes ready here.
	c.run(t, strings.NewReplacer(" --wait", "", "daemonset/", "").Replace(install))
	if c.hasController(t, agents) == hasMutatingPolicy {
		t.Fatalf("the controller is installed: %v", hasMutatingPolicy)
	}
	c.run(t, upgrade+"chart --set logs.level=debug")
	c.checkBalancesDetectedPorts(t, true)
	if c.hasController(t, agents) == hasMutatingPolicy {
		t.Fatalf("after an upgrade, the controller is installed: %v", hasMutatingPolicy)
	}
	if !hasMutatingPolicy {
		c.startController(t)
	}
	c.inject(t, c.Namespace(t), "")
	c.run(t, uninstall)
	c.run(t, "kubectl delete crd --ignore-not-found "+authz.CRDName)
}

func checkUpgradeWithoutController(t *testing.T, c *cluster, previous string, hasMutatingPolicy bool) {
	c.run(t, upgrade+previous+" --set controller.enabled=false,redirect.balanceDetectedPorts=false")
	c.run(t, upgrade+"chart") // with the defaults of both values
	if c.hasController(t, agents) {
		t.Error("the upgrade enabled the controller")
	}
	c.checkBalancesDetectedPorts(t, false)
	if hasMutatingPolicy {
		c.inject(t, c.Namespace(t), "")
	} else {
		namespace := c.Namespace(t)
		c.run(t, "kubectl create deployment web --image=web -n "+namespace)
		c.eventually(t, "kubectl label deployment web fingerpost.dev/inject=envoy --dry-run=server -n "+namespace, "Warning:")
	}
	c.run(t, uninstall)
}

func checkUpgradeWithController(t *testing.T, c *cluster, previous string) {
	values := " -f " + filepath.Join(previous, "values.yaml") + " --set controller.enabled=false"
	c.run(t, upgrade+previous+values)
	c.run(t, upgrade+previous+values+" --set controller.enabled=true")
	const withoutController, withController = "1", "2"
	namespace := c.Namespace(t)
	c.eventually(t, "kubectl apply -n "+namespace+" -f "+c.write(t, "policy.yaml", `
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: deny}
spec: {targetRefs: [{kind: Namespace}]}
`), "created")
	step := func(line string, wantController bool) {
		t.Helper()
		c.run(t, line)
		var crd metav1.PartialObjectMetadata
		data, err := c.Client.Discovery().RESTClient().Get().AbsPath(authz.CRDsPath, authz.CRDName).DoRaw(t.Context())
		if err != nil || json.Unmarshal(data, &crd) != nil || crd.DeletionTimestamp != nil {
			t.Fatalf("%s deleted the CRD: %v", line, err)
		}
		c.run(t, "kubectl get fpauthz deny -n "+namespace)
		if c.hasController(t, agents) != wantController {
			t.Fatalf("after %s, the controller is installed: %v", line, !wantController)
		}
		if wantController {
			c.checkControllerService(t)
		}
	}

	t.Log("an upgrade that disables the controller keeps the CRD")
	step(upgrade+"chart"+values, false)
	step(rollback+withController, true)

	t.Log("an upgrade that omits controller.enabled keeps the controller")
	step(upgrade+"chart", true)
	if methods := c.injectionMethods(t); len(methods) != 1 {
		t.Errorf("the injection method has not changed, but the cluster has %v", methods)
	}
	c.startController(t)
	pod := c.inject(t, namespace, "fingerpost.dev/tls=permissive")

	t.Log("a running mTLS pod prevents upgrades that would break it")
	for flags, value := range map[string]string{values: "controller.enabled", " --set clients.tls.enabled=false": "clients.tls.enabled"} {
		want := fmt.Sprintf("%s=false would break running pods that use mTLS or xDS over TLS (%s/%s)", value, namespace, pod.Name)
		if out, err := c.try(t, upgrade+"chart"+flags); err == nil || !strings.Contains(out, want) {
			t.Fatalf("no %q in\n%s", want, out)
		}
	}
	step(rollback+withController, true)
	step(upgrade+"chart"+values+" --set controller.enabled=true", true)
	c.SetStatus(t, namespace, pod.Name, func(s *corev1.PodStatus) { s.Phase = corev1.PodSucceeded })
	step(upgrade+"chart"+values, false)
	step(rollback+withoutController, false)
	step(upgrade+"chart --set controller.enabled=true", true)
	step(uninstall, false)
}

// inject labels a Deployment, and creates a pod from its template, which must get a sidecar.
func (c *cluster) inject(t *testing.T, namespace, labels string) *corev1.Pod {
	t.Helper()
	c.run(t, "kubectl create deployment web --image=web -n "+namespace)
	var pod *corev1.Pod
	rig.Eventually(t, timeout, func() error { // admission becomes active asynchronously
		c.run(t, "kubectl label deployment web fingerpost.dev/inject- -n "+namespace)
		c.run(t, "kubectl label deployment web --overwrite fingerpost.dev/inject=envoy -n "+namespace+" "+labels)
		web, err := c.Client.AppsV1().Deployments(namespace).Get(t.Context(), "web", metav1.GetOptions{})
		must(t, err)
		pod = &corev1.Pod{ObjectMeta: web.Spec.Template.ObjectMeta, Spec: web.Spec.Template.Spec}
		pod.GenerateName = "web-"
		pod.Spec.ServiceAccountName = "default" // the server runs without the admission plugin that sets it
		if pod, err = c.Client.CoreV1().Pods(namespace).Create(t.Context(), pod, metav1.CreateOptions{}); err != nil {
			return err
		}
		if len(pod.Spec.InitContainers) == 0 || labels != "" && len(pod.Spec.InitContainers[0].Ports) == 0 {
			c.Remove(t, pod)
			return fmt.Errorf("a pod with the labels %v was not injected", pod.Labels)
		}
		return nil
	})
	return pod
}

// checkControllerService checks that the Service finds the controller's port by a name that all releases use. During a
// rollout, it then reaches the replicas of both releases.
func (c *cluster) checkControllerService(t *testing.T) {
	t.Helper()
	service, err := c.Client.CoreV1().Services(agents).Get(t.Context(), "fingerpost-controller", metav1.GetOptions{})
	must(t, err)
	deployment, err := c.Client.AppsV1().Deployments(agents).Get(t.Context(), "fingerpost-controller", metav1.GetOptions{})
	must(t, err)
	if p := service.Spec.Ports; len(p) != 1 || p[0].Port != 443 || p[0].TargetPort.StrVal != "https" {
		t.Errorf("the Service has the ports %v", p)
	}
	controller := deployment.Spec.Template.Spec.Containers[0]
	address := "--address=:9644" // the default of the flag
	if i := slices.IndexFunc(controller.Args, func(a string) bool { return strings.HasPrefix(a, "--address=") }); i >= 0 {
		address = controller.Args[i]
	}
	if !slices.ContainsFunc(controller.Ports, func(p corev1.ContainerPort) bool {
		return p.Name == "https" && address == fmt.Sprint("--address=:", p.ContainerPort)
	}) {
		t.Errorf("the controller has %s and the ports %v", address, controller.Ports)
	}
}
