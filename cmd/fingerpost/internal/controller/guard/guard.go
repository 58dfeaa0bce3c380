// Package guard maintains the admission policies that deny the deletion of AuthorizationPolicies, of a controller that
// pods need, and of a CA that the operator provided. Each exists only while there is something to protect.
//
// They are not part of the manifests. Nothing can deny the deletion of an admission policy, so kubectl delete -k or a
// pruning tool would remove them together with what they protect.
package guard

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/ca"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	retryInterval = 10 * time.Second
	// restoreInterval bounds how long a guard stays away after an operator has deleted it to override it.
	restoreInterval = time.Hour
	// restFactor is the minimum time between searches of all pods, as a multiple of the last search's duration.
	restFactor = 10

	manager  = "fingerpost-controller"
	podsPath = "/api/v1/pods"
)

// Run maintains the guards of the controller in a namespace, until ctx is canceled. Several replicas may run it. While
// the API server is unavailable, each guard stays as it is.
func Run(ctx context.Context, api *kubeclient.Client, namespace string, log *slog.Logger) {
	var running sync.WaitGroup
	defer running.Wait()
	start := func(r rule, watch func(report func(isNeeded bool))) {
		g := &guard{api: api, log: log, rule: r, needs: make(chan bool, 1)}
		running.Go(func() { g.run(ctx) })
		running.Go(func() { watch(g.report) })
	}
	start(policiesRule(), func(report func(bool)) {
		watchObjects(ctx, api, authz.PoliciesPath, "", func(*struct{}) bool { return true }, report)
	})
	start(caRule(namespace), func(report func(bool)) {
		watchObjects(ctx, api, "/api/v1/namespaces/"+namespace+"/secrets", "metadata.name="+protocol.CAName, ca.IsProvided, report)
	})
	start(controllerRule(namespace), func(report func(bool)) {
		for ctx.Err() == nil {
			if err := watchPods(ctx, api, namespace, report); err != nil && ctx.Err() == nil {
				log.Warn("failed to find the pods that need the controller; will retry", "error", err)
				notify.Sleep(ctx, retryInterval)
			}
		}
	})
}

// guard is one admission policy with its binding.
type guard struct {
	api   *kubeclient.Client
	log   *slog.Logger
	rule  rule
	needs chan bool // the latest report that run has not received
}

// report tells whether there is something to protect. It does not block, and must not be called concurrently.
func (g *guard) report(isNeeded bool) {
	select {
	case <-g.needs:
	default:
	}
	g.needs <- isNeeded
}

// run writes the guard when the need for it changes. It does not watch the guard, so that deleting it is an override.
func (g *guard) run(ctx context.Context) {
	var isNeeded bool
	var due <-chan time.Time // nil before the first report
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
		case reported := <-g.needs:
			if due != nil && reported == isNeeded {
				continue
			}
			isNeeded = reported
		}
		due = time.After(restoreInterval)
		if err := g.write(ctx, isNeeded); err != nil && ctx.Err() == nil {
			g.log.Warn("failed to update a removal guard; will retry", "name", g.rule.name, "error", err)
			due = time.After(retryInterval)
		}
	}
}

func (g *guard) write(ctx context.Context, isNeeded bool) error {
	const group = "/apis/admissionregistration.k8s.io/v1/"
	policy := group + "validatingadmissionpolicies/" + g.rule.name
	binding := group + "validatingadmissionpolicybindings/" + g.rule.name
	if !isNeeded {
		return errors.Join(g.api.Delete(ctx, binding), g.api.Delete(ctx, policy))
	}
	if err := g.api.Apply(ctx, policy, manager, g.rule.policy()); err != nil {
		return err
	}
	return g.api.Apply(ctx, binding, manager, g.rule.binding())
}

// watchObjects reports whether any object of a list matches, after each change and until ctx is canceled.
func watchObjects[T any](
	ctx context.Context, api *kubeclient.Client, path, fieldSelector string, matches func(*T) bool, report func(bool),
) {
	var objects *kubeclient.Objects[T]
	objects = kubeclient.NewObjects[T](api, path, fieldSelector, func() {
		all, err := objects.All()
		if err != nil {
			return
		}
		for _, o := range all {
			if matches(o) {
				report(true)
				return
			}
		}
		report(false)
	})
	objects.Run(ctx)
}

// watchPods reports whether any pod needs the controller, and returns when that may have changed. It holds only one pod.
func watchPods(ctx context.Context, api *kubeclient.Client, namespace string, report func(bool)) error {
	isDependent := func(p *corev1.Pod) bool { return dependents.NeedsController(p, namespace) }
	start := time.Now()
	pods, version, err := kubeclient.Search(ctx, api, podsPath, isDependent)
	if err != nil {
		return err
	}
	rested := time.Now().Add(restFactor * time.Since(start))
	defer func() { notify.Sleep(ctx, time.Until(rested)) }()

	report(len(pods) > 0)
	if len(pods) == 0 {
		return kubeclient.Await(ctx, api, podsPath, version, func(p *corev1.Pod) bool {
			if !isDependent(p) {
				return false
			}
			report(true)
			return true
		})
	}
	witness, stop := context.WithCancel(ctx)
	defer stop()
	path := "/api/v1/namespaces/" + pods[0].Namespace + "/pods"
	watchObjects(witness, api, path, "metadata.name="+pods[0].Name, isDependent, func(isRunning bool) {
		if !isRunning {
			stop()
		}
	})
	return nil
}
