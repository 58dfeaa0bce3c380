//go:build kind

package e2e_test

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
)

// The same application (see package application) runs in two namespaces. The only difference is the injection label on
// the Deployments in one of them.
const (
	meshed = "store"
	plain  = "store-plain"
)

var bothStores = []string{meshed, plain}

// storeCalls maps each of the application's services to the services that it calls.
var storeCalls = map[string][]string{
	"customer": {"orders"},
	"orders":   {"cart", "payment", "shipping"},
	"cart":     {"catalog"},
	"catalog":  {"currency"},
	"payment":  {"risk"},
}

// storeServices are the services of the application.
var storeServices = slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Values(storeCalls))...)))

// The scenarios share the stores. The last two remove sidecars, so the order matters.
func TestOrdinaryApplication(t *testing.T) {
	openStores(t)
	t.Run("RollingUpdates", storeRollingUpdates)
	t.Run("DeletedPods", storeDeletedPods)
	t.Run("DrainedNode", storeDrainedNode)
	t.Run("CallsReachEveryPod", storeCallsReachEveryPod)
	t.Run("WithoutAgents", storeWithoutAgents)
	t.Run("AfterRemoval", storeAfterRemoval)
}

// openStores deploys the application to both namespaces until the test ends, and injects one of them. It first removes
// the shop, because a two-core host cannot run both.
func openStores(t *testing.T) {
	t.Helper()
	removeAll(t)
	application, err := os.ReadFile("application/application.yaml")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = run(cleanup(t), "", "kubectl", "delete", "namespace", meshed, plain) })
	for _, namespace := range bothStores {
		newNamespace(t, namespace)
		if err := apply(t, string(application)+"---\n"+read(t, "customer.yaml"), "-n", namespace); err != nil {
			t.Fatal(err)
		}
	}
	for _, namespace := range bothStores {
		ordering(t, namespace)
	}
	injectStore(t)
}

// injectStore installs the agents, and labels the Deployments in one namespace.
func injectStore(t *testing.T) {
	t.Helper()
	installAgents(t)
	// During a drain, both stores must fit on one two-core worker.
	kubectl(t, "annotate", "namespace", meshed, "--overwrite", "fingerpost.dev/sidecar-cpu-request=40m")
	kubectl(t, "label", "deployment", "--all", "--overwrite", "-n", meshed, "fingerpost.dev/inject=envoy")
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, meshed, "app") {
			if !injected(&p) {
				return fmt.Errorf("%s has no sidecar", p.Name)
			}
		}
		return nil
	})
	ordering(t, meshed)
}

// newNamespace creates a namespace if it does not exist.
func newNamespace(t *testing.T, name string) {
	t.Helper()
	if err := apply(t, "{apiVersion: v1, kind: Namespace, metadata: {name: "+name+"}}"); err != nil {
		t.Fatal(err)
	}
}

// ordering waits until the application is rolled out, and no order fails.
func ordering(t *testing.T, namespace string) {
	t.Helper()
	var list appsv1.DeploymentList
	if err := get(t, &list, "-n", namespace, "deployments"); err != nil {
		t.Fatal(err)
	}
	for _, d := range list.Items {
		rolledOut(t, namespace, "deployment/"+d.Name)
	}
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, namespace, "app=customer") {
			lines, err := logs(t, namespace, p.Name, "client", time.Now().Add(-5*time.Second))
			if err != nil {
				return err
			}
			for _, l := range lines {
				if l.Kind != traffic.KindTally {
					return fmt.Errorf("orders still fail: %s %s", l.Code, l.Message)
				}
			}
			if len(lines) < 3 || lines[0].Tally.Unary == lines[len(lines)-1].Tally.Unary {
				return fmt.Errorf("no order of %s was answered for some seconds", p.Name)
			}
		}
		return nil
	})
}

// watchStores runs a scenario in both namespaces while orders are placed, and returns their reports.
func watchStores(t *testing.T, do func()) (sidecar, control *traffic.Report) {
	t.Helper()
	for _, namespace := range bothStores {
		ordering(t, namespace)
	}
	m, p := watchIn(t, meshed, "app=customer"), watchIn(t, plain, "app=customer")
	do()
	// A rollout is complete before its old pods have exited, which can still fail orders.
	for _, namespace := range bothStores {
		waitTerminated(t, namespace)
	}
	took := time.Since(m.start)
	sidecar, control = m.end(t), p.end(t)
	if least := int64(took.Seconds()) * 3; sidecar.Total() < least {
		t.Errorf("only %d orders in %v", sidecar.Total(), took)
	}
	return sidecar, control
}

// waitTerminated waits until no pod of a store is terminating.
func waitTerminated(t *testing.T, namespace string) {
	t.Helper()
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, namespace, "app") {
			if p.DeletionTimestamp != nil {
				return fmt.Errorf("%s is terminating", p.Name)
			}
		}
		return nil
	})
}

// both runs a scenario in both namespaces. No order may fail with sidecars.
func both(t *testing.T, scenario string, do func()) {
	t.Helper()
	sidecar, control := watchStores(t, do)
	recordPair(t, scenario, sidecar, control)
	checkLossless(t, scenario, sidecar, nil)
}

// restartInBoth rolls out the services in both namespaces, one at a time.
func restartInBoth(t *testing.T, services ...string) {
	t.Helper()
	for _, service := range services {
		for _, namespace := range bothStores {
			kubectl(t, "-n", namespace, "rollout", "restart", "deployment/"+service)
			rolledOut(t, namespace, "deployment/"+service)
		}
	}
}

func storeRollingUpdates(t *testing.T) {
	both(t, "rolling update of each service", func() { restartInBoth(t, storeServices...) })
}

func storeDeletedPods(t *testing.T) {
	both(t, "one pod of each service deleted", func() {
		for _, service := range storeServices {
			for _, namespace := range bothStores {
				kubectl(t, "-n", namespace, "delete", "pod", "--wait=false", pods(t, namespace, "app="+service)[0].Name)
				rolledOut(t, namespace, "deployment/"+service)
			}
		}
	})
}

func storeDrainedNode(t *testing.T) {
	node := workers(t)[0]
	t.Cleanup(func() { _, _ = run(cleanup(t), "", "kubectl", "uncordon", node) })
	// On two cores, the remaining pods wait for CPU time while their replacements start. The test therefore evicts one
	// store at a time, and allows an order more time.
	customer := read(t, "customer.yaml")
	applyToBoth(t, edit(t, customer, "args: [order,", "args: [order, -timeout, 30s,"))
	defer applyToBoth(t, customer)
	both(t, "drain of a worker with half of the pods", func() {
		for _, selector := range []string{"fingerpost.dev/inject", "!fingerpost.dev/inject"} {
			kubectl(t, "drain", node, "--pod-selector", selector, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout", waitTimeout.String())
			for _, service := range storeServices {
				for _, namespace := range bothStores {
					rolledOut(t, namespace, "deployment/"+service)
				}
			}
		}
	})
}

// applyToBoth applies a manifest to both namespaces.
func applyToBoth(t *testing.T, manifest string) {
	t.Helper()
	for _, namespace := range bothStores {
		if err := apply(t, manifest, "-n", namespace); err != nil {
			t.Fatal(err)
		}
	}
}

// spread is the number of orders that each pod of a service handled, in ascending order.
type spread struct {
	service       string
	meshed, plain []int64
}

// spreads are printed at the end.
var spreads []spread

func storeCallsReachEveryPod(t *testing.T) {
	const orders = 400
	answered := map[string]map[string]map[string]int64{}
	for _, namespace := range bothStores {
		// Nobody else orders meanwhile.
		scale := []string{"-n", namespace, "scale", "deployment/customer"}
		t.Cleanup(func() { _, _ = run(cleanup(t), "", "kubectl", append(scale, "--replicas=1")...) })
		kubectl(t, append(scale, "--replicas=0")...)
		eventually(t, waitTimeout, func() error {
			if n := len(pods(t, namespace, "app=customer")); n > 0 {
				return fmt.Errorf("%d customers of %s are still there", n, namespace)
			}
			return nil
		})
		before := sent(t, namespace)
		answered[namespace] = place(t, namespace, orders)
		after := sent(t, namespace)
		if namespace == plain {
			continue
		}
		for caller, called := range storeCalls {
			for _, service := range called {
				if n := after[caller][service] - before[caller][service]; n != orders {
					t.Errorf("the sidecars of %s sent %d calls to %s, want each of %d", caller, n, service, orders)
				}
			}
		}
	}
	for _, service := range storeServices {
		s := spread{service, slices.Sorted(maps.Values(answered[meshed][service])), slices.Sorted(maps.Values(answered[plain][service]))}
		spreads = append(spreads, s)
		want := 2
		if service == "cart" {
			want = 4
		}
		// Least request picks among idle pods at random. Half of an even share is over 5 standard deviations away.
		if len(s.meshed) != want || s.meshed[0] < orders/int64(want)/2 {
			t.Errorf("the pods of %s answered %v times, want %d pods with at least half of an even share", service, s.meshed, want)
		}
	}
}

// place starts an additional customer that places the given number of orders, none of which may fail. It returns the
// number that each pod handled, by service.
func place(t *testing.T, namespace string, orders int64) (answered map[string]map[string]int64) {
	t.Helper()
	labels := ""
	if namespace == meshed {
		labels = ", labels: {fingerpost.dev/inject: envoy}"
	}
	text := edit(t, read(t, "customer.yaml"), "metadata: {name: customer}", "metadata: {name: guest"+labels+"}", "app: customer", "app: guest",
		"-every, 200ms", fmt.Sprintf("-every, 100ms, -count, %q", strconv.FormatInt(orders, 10)))
	if err := apply(t, text, "-n", namespace); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = run(cleanup(t), "", "kubectl", "-n", namespace, "delete", "deployment/guest", "--wait=false")
	})
	rolledOut(t, namespace, "deployment/guest")
	guest := pods(t, namespace, "app=guest")[0]
	eventually(t, waitTimeout, func() error {
		lines, err := logs(t, namespace, guest.Name, "client", guest.CreationTimestamp.Time)
		if err != nil || len(lines) == 0 {
			return fmt.Errorf("%s has written nothing (%v)", guest.Name, err)
		}
		for _, l := range lines {
			if l.Kind != traffic.KindTally {
				t.Fatalf("an order in %s failed: %s %s", namespace, l.Code, l.Message)
			}
		}
		last := lines[len(lines)-1].Tally
		answered = last.Answers
		if last.Unary < orders {
			return fmt.Errorf("%d of %d orders were answered", last.Unary, orders)
		}
		return nil
	})
	return answered
}

// statOfStore is Envoy's counter of the calls to a service of the application.
var statOfStore = regexp.MustCompile(`^(\S+) calls\.total\.call\.\S*\|/\S*store\.v1\.(\w+)/\S*: (\d+)$`)

// sent returns the number of calls that a namespace's sidecars sent, by caller and service. It reads their admin
// interfaces from their nodes.
func sent(t *testing.T, namespace string) map[string]map[string]int64 {
	t.Helper()
	calls := map[string]map[string]int64{}
	for node := range nodes(t) {
		for line := range strings.Lines(onNode(t, node, `for c in $(crictl ps -q --name '^fingerpost-envoy$' --label io.kubernetes.pod.namespace=`+namespace+`); do
	crictl inspect -o go-template --template '{{.info.pid}} {{index .status.labels "io.kubernetes.pod.name"}}' "$c"; echo
done | while read -r pid pod; do
	[ -z "$pid" ] || nsenter -t "$pid" -n curl -sSf --abstract-unix-socket fingerpost-envoy 'http://envoy/stats?filter=calls.total' | sed "s/^/$pod /"
done`)) {
			m := statOfStore.FindStringSubmatch(strings.TrimSpace(line))
			if m == nil {
				continue
			}
			caller, _, _ := strings.Cut(m[1], "-")
			if caller == "guest" {
				caller = "customer"
			}
			if calls[caller] == nil {
				calls[caller] = map[string]int64{}
			}
			n, err := strconv.ParseInt(m[3], 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			calls[caller][strings.ToLower(m[2])] += n
		}
	}
	return calls
}

// The agents are removed, and every called service is restarted twice. Calling pods keep their sidecars and
// connections. Called pods have no sidecar, because a new sidecar would wait for an agent.
func storeWithoutAgents(t *testing.T) {
	called := slices.DeleteFunc(slices.Clone(storeServices), func(s string) bool { return s == "orders" })
	for _, service := range called {
		kubectl(t, "-n", meshed, "label", "deployment/"+service, "fingerpost.dev/inject-")
	}
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, meshed, "app") {
			if injected(&p) != (p.Labels["app"] == "orders" || p.Labels["app"] == "customer") {
				return fmt.Errorf("%s still is as before", p.Name)
			}
		}
		return nil
	})
	ordering(t, meshed)
	callers := pods(t, meshed, "app in (orders, customer)")
	kubectl(t, "-n", "fingerpost", "delete", "daemonset", "--all", "--wait")
	sidecar, control := watchStores(t, func() { restartInBoth(t, slices.Repeat(called, 2)...) })
	checkNoWorse(t, traffic.Compare, "no agents, each called service restarted twice", sidecar, control)
	ordering(t, meshed) // none fails any more
	for _, p := range callers {
		if now := pods(t, meshed, "app="+p.Labels["app"]); !slices.ContainsFunc(now, func(q corev1.Pod) bool { return q.UID == p.UID }) {
			t.Errorf("%s was restarted", p.Name)
		}
	}
}

func printSpreads() {
	if len(spreads) > 0 {
		fmt.Println("\n| calls to each pod of | with sidecars | without |\n|---|---|---|")
	}
	for _, s := range spreads {
		fmt.Printf("| %s | %s | %s |\n", s.service, strings.Trim(fmt.Sprint(s.meshed), "[]"), strings.Trim(fmt.Sprint(s.plain), "[]"))
	}
}

// After Fingerpost is removed, the services of the application are rolled out one by one, each before its callers. So
// each rollout meets callers that still have their sidecars, and that nobody restarted.
func storeAfterRemoval(t *testing.T) {
	injectStore(t)
	m := watchIn(t, meshed, "app=customer")
	t.Log(uninstallCluster(t))
	checkLossless(t, "removal", m.end(t), nil)
	// No agent warns callers that a pod is terminating, so rollouts can fail orders, as they do without sidecars.
	sidecar, control := watchStores(t, func() {
		restartInBoth(t, "currency", "risk", "catalog", "shipping", "payment", "cart", "orders")
	})
	checkNoWorse(t, traffic.CompareWithoutOutage, "Fingerpost removed, each service rolled out", sidecar, control)
	ordering(t, meshed)
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, meshed, "app") {
			if p.Labels["app"] != "customer" && injected(&p) {
				return fmt.Errorf("%s has a sidecar still", p.Name)
			}
		}
		return nil
	})
}
