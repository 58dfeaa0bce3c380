//go:build integration

package nodemodel_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// A history depends only on its seed, never on what the product does.

const (
	steps   = 80
	maxPods = 5
)

// There are few names, so that rules often match and names are often reused.
var (
	namespaces = []string{"shop", "bank"}
	accounts   = []string{"default", "ops"}
	workloads  = []workload{adopter, {"Deployment", "cart"}, {"StatefulSet", "db"}, {"Job", "sync"}, {"Pod", "debug"}}
	adopter    = workload{"Deployment", "web"}
)

// action is a step of a history. do reports whether the action was possible.
type action struct {
	name   string
	weight int
	do     func(*world) bool
}

var actions = []action{
	{"create a pod", 8, (*world).createPod},
	{"report an address", 12, onPod("the kubelet reports the address of", hasStaleAddress, (*world).reportAddress)},
	{"delete a pod", 1, onPod("delete", isLive, (*world).deletePod)},
	{"force-delete a pod", 2, onPod("force-delete", exists, (*world).forceDeletePod)},
	{"stop containers", 4, onPod("the kubelet stops", isEnding, (*world).finishPod)},
	{"lose a sandbox", 2, onPod("destroy the sandbox of", isLiveAndRunning, (*world).stopSandbox)},
	{"replace a sandbox", 10, onPod("restart", needsSandbox, (*world).startSandbox)},
	{"crash a sidecar", 1, onPod("crash the sidecar of", hasRunningSidecar, (*world).stopSidecar)},
	{"restart a sidecar", 8, onPod("restart the sidecar of", needsSidecar, (*world).startSidecar)},
	{"create a network namespace", 1, onPod("a new network namespace connects as", hasRunningSidecar, (*world).connectFromNewNetwork)},
	{"change an owner", 3, onPod("change the owner of", hasController, (*world).changeOwner)},
	{"label a pod", 2, onPod("label", exists, (*world).labelPod)},
	{"label a namespace", 1, (*world).labelNamespace},
	{"apply a policy", 5, (*world).applyPolicy},
	{"delete a policy", 1, (*world).deletePolicy},
	{"stop the agent", 2, (*world).stopAgent},
	{"start the agent", 15, (*world).startAgent},
	{"stop the controller", 1, func(w *world) bool { return w.setController(false) }},
	{"start the controller", 8, func(w *world) bool { return w.setController(true) }},
	{"reboot the node", 1, (*world).reboot},
}

// run generates a history, and returns the first violation.
func (w *world) run() error {
	var weighted []action
	for _, a := range actions {
		weighted = append(weighted, slices.Repeat([]action{a}, a.weight)...)
	}
	w.startAgent()
	for range steps {
		a := pick(w, weighted...)
		for !a.do(w) {
			a = pick(w, weighted...)
		}
		w.seen[a.name]++
		if err := w.wait(pick(w, 0, 0, time.Second, 3*time.Second, 25*time.Second, 35*time.Second)); err != nil {
			return err
		}
	}
	return nil
}

// onPod returns an action on a random eligible pod.
func onPod(verb string, eligible func(*pod) bool, do func(*world, *pod)) func(*world) bool {
	return func(w *world) bool {
		pods := w.podsWhere(eligible)
		if len(pods) == 0 {
			return false
		}
		p := pick(w, pods...)
		w.record("%s %s", verb, p)
		do(w, p)
		w.save(p)
		return true
	}
}

func exists(p *pod) bool            { return !p.deleted }
func isEnding(p *pod) bool          { return p.deleted || p.terminating }
func isLive(p *pod) bool            { return !isEnding(p) }
func isLiveAndRunning(p *pod) bool  { return isLive(p) && isRunning(p) }
func needsSandbox(p *pod) bool      { return isLive(p) && !isRunning(p) }
func hasStaleAddress(p *pod) bool   { return exists(p) && isRunning(p) && p.reported != p.sandbox.addr }
func hasRunningSidecar(p *pod) bool { return isRunning(p) && p.sandbox.sidecar != nil }
func needsSidecar(p *pod) bool {
	return isLiveAndRunning(p) && p.hasSidecar && p.sandbox.sidecar == nil
}
func hasController(p *pod) bool { return exists(p) && p.workload.kind != "Pod" }

func (w *world) createPod() bool {
	w.serial++
	p := &pod{
		identity:   identity{pick(w, "shop", "shop", "bank"), pick(w, accounts...), pick(w, workloads...)},
		uid:        fmt.Sprint("uid-", w.serial),
		created:    time.Now(),
		hasSidecar: w.random.IntN(6) > 0,
	}
	switch p.workload.kind {
	case "Pod":
		p.name = p.workload.name
	case "StatefulSet":
		p.name = fmt.Sprint(ownerName(p.workload), "-", w.random.IntN(2))
	default:
		p.name = fmt.Sprintf("%s-x%04d", ownerName(p.workload), w.serial)
	}
	sameName := func(other *pod) bool { return exists(other) && other.namespace == p.namespace && other.name == p.name }
	if len(w.pods) == maxPods || slices.ContainsFunc(w.pods, sameName) {
		return false
	}
	if p.hasSidecar {
		p.tlsLabel = pick(w, "strict", "strict", "permissive", "")
	}
	w.record("create %s: %v, sidecar %t, TLS label %q", p, p.identity, p.hasSidecar, p.tlsLabel)
	w.pods = append(w.pods, p)
	w.save(p)
	w.startSandbox(p)
	return true
}

func (w *world) reportAddress(p *pod) { p.reported = p.sandbox.addr }

func (w *world) deletePod(p *pod) { p.terminating = true }

// forceDeletePod removes the object. The containers run until finishPod.
func (w *world) forceDeletePod(p *pod) {
	p.deleted = true
	w.api.remove(podObject(p))
}

func (w *world) finishPod(p *pod) {
	if isRunning(p) {
		w.stopSandbox(p)
	}
	if !p.deleted {
		w.forceDeletePod(p)
	}
}

func (w *world) changeOwner(p *pod) {
	switch {
	case p.orphaned && pick(w, true, false):
		p.orphaned, p.unlabeled, p.adopted = false, false, false
		w.record("  its first controller adopts it again")
	case p.orphaned:
		p.orphaned, p.adopted, p.mayGainPolicies = false, true, true
		w.record("  %v adopts it", adopter)
	case pick(w, true, false):
		p.orphaned = true
		w.record("  its controller is deleted with --cascade=orphan")
	default:
		p.orphaned, p.unlabeled, p.adopted, p.mayLoseIdentity = true, true, false, p.workload.kind == "Job"
		w.record("  it loses its labels, so its controller releases it")
	}
}

func (w *world) labelPod(p *pod) {
	p.tlsLabel = pick(w, "strict", "strict", "permissive", "disabled", "")
	w.record("  TLS label %q", p.tlsLabel)
}

func (w *world) labelNamespace() bool {
	name := pick(w, namespaces...)
	w.strictNamespaces[name] = !w.strictNamespaces[name]
	w.record("label namespace %s: strict %t", name, w.strictNamespaces[name])
	w.api.put(namespaceObject(name, w.strictNamespaces[name]))
	return true
}

func (w *world) applyPolicy() bool {
	p := policy{namespace: pick(w, "shop", "shop", "bank"), name: pick(w, "a", "b", "c"), shadow: w.random.IntN(5) == 0}
	if w.random.IntN(5) > 0 {
		p.target = pick(w, workloads...)
	}
	for range w.random.IntN(3) {
		namespace := pick(w, namespaces...)
		r := pick(w,
			rule{namespace: namespace, workload: pick(w, workloads...).name},
			rule{namespace: namespace, account: pick(w, accounts...)},
			rule{namespace: pick(w, namespace, "")},
		)
		r.port = pick(w, 0, 0, grpcPort, tcpPort)
		if r.service = pick(w, "", "shop.Cart"); r.service != "" {
			r.method = pick(w, "", "Get")
		}
		if w.random.IntN(3) == 0 {
			r.service, r.method = "", ""
			r.port = pick(w, grpcPort, tcpPort, tcpPort)
			r.verb = pick(w, "", "GET")
			r.path = pick(w, "/metrics", "/api/*", "/*")
		}
		p.rules = append(p.rules, r)
	}
	w.record("apply policy %+v", p)
	w.policies = slices.DeleteFunc(w.policies, func(o policy) bool { return o.namespace == p.namespace && o.name == p.name })
	w.policies = append(w.policies, p)
	w.api.put(policyObject(p))
	return true
}

func (w *world) deletePolicy() bool {
	if len(w.policies) == 0 {
		return false
	}
	i := w.random.IntN(len(w.policies))
	w.record("delete policy %s/%s", w.policies[i].namespace, w.policies[i].name)
	w.api.remove(policyObject(w.policies[i]))
	w.policies = slices.Delete(w.policies, i, i+1)
	return true
}

func (w *world) stopAgent() bool {
	if w.agent == nil {
		return false
	}
	checkpoint := pick(w, "current", "outdated", "missing")
	w.record("stop the agent; its checkpoint is %s", checkpoint)
	switch checkpoint {
	case "current":
		if saved, err := w.agent.source.Checkpoint(w.t.Context()); err == nil {
			w.checkpoint = saved
		}
	case "missing":
		w.checkpoint = nodecache.SavedPods{}
	}
	w.agent.stop()
	w.agent = nil
	return true
}

func (w *world) startAgent() bool {
	if w.agent != nil {
		return false
	}
	slow := pick(w, "nothing", "pods", "namespaces", "authorizationpolicies")
	w.record("start the agent; the API server is slow to send %s", slow)
	w.api.setSlow(slow)
	w.agent = startAgent(machine{
		t: w.t, api: w.api, kernel: w.kernel, controller: w.controller, socket: w.socket, checkpoint: w.checkpoint,
	})
	return true
}

func (w *world) setController(up bool) bool {
	if w.controller.isUp() == up {
		return false
	}
	w.record("the controller is up: %t", up)
	w.controller.up.Store(up)
	return true
}

// reboot destroys all sandboxes and eBPF maps. The API server keeps the pods' old addresses.
func (w *world) reboot() bool {
	w.record("reboot the node")
	w.stopAgent()
	for _, p := range w.podsWhere(isRunning) {
		w.stopSandbox(p)
		w.save(p)
	}
	w.kernel = newKernelMaps(realMaps)
	return true
}
