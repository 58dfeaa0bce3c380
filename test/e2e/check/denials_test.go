//go:build integration

package check_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	noHostPath    = `object.spec.?volumes.orValue([]).all(v, !has(v.hostPath))`
	memoryLimits  = `object.spec.?initContainers.orValue([]).all(c, c.?resources.limits.memory.hasValue())`
	ownRegistry   = `(object.spec.?initContainers.orValue([]) + object.spec.containers).all(c, c.image.startsWith('registry.example/'))`
	requiredLabel = `object.metadata.?labels.app.hasValue()`
	noSidecars    = `!has(object.spec.initContainers)`
)

func installChart(t *testing.T, s *harness.APIServer, values string) *user {
	t.Helper()
	u := newUser(t, s, map[string]bool{})
	u.do("helm install fingerpost daemonset/chart -n fingerpost --create-namespace --set platform=kind," + values)
	return u
}

// denyUnless adds a policy, named like the namespace, that requires the expressions to be true for its pods.
func (u *user) denyUnless(namespace string, expressions ...string) {
	var validations []string
	for i, e := range expressions {
		validations = append(validations, fmt.Sprintf("{expression: %q, message: rule %d is violated}", e, i))
	}
	u.apply(fmt.Sprintf(`
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: %s}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]},
  validations: [%s]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: %[1]s}, spec: {
  policyName: %[1]s, validationActions: [Deny],
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %[1]s}}}}}`, namespace, strings.Join(validations, ", ")))
}

func TestDeniedPodsGetARemedyThatWorks(t *testing.T) {
	u := installChart(t, harness.StartAPIServer(t), "controller.enabled=true")
	const label = "fingerpost.dev/inject: envoy"
	for namespace, rules := range map[string][]string{
		"hostpath": {requiredLabel, noHostPath}, "both": {noHostPath, memoryLimits}, "registry": {ownRegistry},
		"never": {noSidecars}, "unrelated": {requiredLabel}, "broken": {"false"},
	} {
		u.do("kubectl create namespace " + namespace)
		u.denyUnless(namespace, rules...)
	}
	u.expect("injection", good)
	u.do("kubectl label namespace both unrelated fingerpost.dev/inject=envoy")
	u.apply(deployment("hostpath", "web", label) + deployment("registry", "web", label) +
		deployment("never", "web", label) + deployment("broken", "web", label))

	f := u.expect("namespace hostpath", missing, "deployment/web", "'hostpath'", "rule 1 is violated", "agent-connection=tls")
	if f.Code != "pod-denied" || strings.Contains(f.Means, "limit") {
		t.Errorf("%+v", f)
	}
	u.fix("namespace hostpath", missing)
	u.fix("namespace both", missing, "agent-connection=tls and fingerpost.dev/sidecar-memory-limit=512Mi")
	u.expect("namespace never", missing, "rule 0 is violated", "exempt the sidecar")
	u.expect("namespace registry", missing, "injection.image")
	u.setValues("injection.image=registry.example/envoy:v1")
	u.expect("namespace registry", good)

	// A pod that brings its own settings is no evidence that admission's sidecar is needed.
	u.do("kubectl create namespace manifest")
	u.denyUnless("manifest", memoryLimits)
	u.do(`kubectl -n manifest run web --image=app --dry-run=client -o yaml |
		kubectl fingerpost inject -f - --sidecar-memory-limit 1Gi | kubectl create -f -`)
	u.expect("namespace manifest", good)

	// A ReplicaSet of its own has no pod that could be copied.
	u.do("kubectl create namespace bare")
	u.denyUnless("bare", noSidecars)
	u.apply(strings.Replace(deployment("bare", "web", label), "kind: Deployment", "kind: ReplicaSet", 1))
	u.expect("namespace bare", missing, "replicaset/web", "rule 0 is violated")

	// A denial that also hits pods without a sidecar is not Fingerpost's.
	u.expect("namespace unrelated", good, "no dry run admitted")
	u.expect("namespace broken", good, "no dry run admitted")
	u.do(`kubectl -n broken patch deployment web --subresource=status -p '{"status": {"conditions": [
		{"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "pods are forbidden"}]}}'`)
	u.expect("namespace broken", preflight.Unknown, "deployment/web", "pods are forbidden")
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestManyNamespacesAddOnlyConcurrentDryRuns(t *testing.T) {
	const namespaces = 200
	u := installChart(t, harness.StartAPIServer(t), "controller.enabled=true")
	u.expect("injection", good)
	var reads, dryRuns, active, overlaps atomic.Int64
	config := rest.CopyConfig(u.Config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if !r.URL.Query().Has("dryRun") {
				reads.Add(1)
				return next.RoundTrip(r)
			}
			dryRuns.Add(1)
			defer active.Add(-1)
			if n := active.Add(1); n > 16 {
				t.Errorf("%d concurrent dry runs", n)
			} else if n > 1 {
				overlaps.Add(1)
			}
			return next.RoundTrip(r)
		})
	})
	count := func() (int64, int64) {
		must(t, preflight.Cluster(t.Context(), &preflight.Report{}, config, "fingerpost"))
		return reads.Swap(0), dryRuns.Swap(0)
	}
	readsBefore, dryRunsBefore := count()

	var manifests strings.Builder
	for i := range namespaces {
		name := fmt.Sprint("team-", i)
		labels := map[string]string{"fingerpost.dev/inject": "envoy", "fingerpost.dev/tls": "strict"}
		ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}}
		_, err := u.Client.CoreV1().Namespaces().Create(t.Context(), ns, metav1.CreateOptions{})
		must(t, err)
		manifests.WriteString(deployment(name, "web", "") + deployment(name, "cart", ""))
	}
	file := filepath.Join(t.TempDir(), "workloads.yaml")
	must(t, os.WriteFile(file, []byte("---"+manifests.String()), 0o600))
	u.do("kubectl create -f " + file)

	readsAfter, dryRunsAfter := count()
	added := dryRunsAfter - dryRunsBefore
	if readsAfter > readsBefore+5 || added < namespaces || added > 2*namespaces || overlaps.Load() < added/2 {
		t.Errorf("reads grew from %d to %d, and dry runs by %d, of which %d overlapped", readsBefore, readsAfter, added, overlaps.Load())
	}
	start := time.Now()
	out, _ := u.shell(u.checkCommand())
	t.Logf("check took %v with %d namespaces:\n%s", time.Since(start), namespaces, out)
}
