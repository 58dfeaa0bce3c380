package kube

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// policyDiscoverEvery replaces discoverEvery on a node that has pods with TLS: their rules depend on the answer.
const policyDiscoverEvery = 2 * time.Second

// policyWatch watches AuthorizationPolicies while the cluster has their CRD. A list that fails or is forbidden does not
// count as an empty one: that would turn all rules off.
type policyWatch struct {
	*resourceWatch
	cluster *Cluster
}

func (c *Cluster) newPolicyWatch(config *rest.Config) (*policyWatch, error) {
	client, err := newClient(config, c.httpClient, schema.GroupVersion{Group: authz.Group, Version: authz.Version})
	if err != nil {
		return nil, err
	}
	set := c.store.Policies()
	w := c.newResourceWatch(authz.Resource, client, set.Names, applyKept(
		func(p *authz.Policy) { c.store.updatePolicies(nil, p) },
		func(namespace, name string, _ ...string) {
			set.Update([]nodecache.Name{{Namespace: namespace, Name: name}})
		},
	))
	w.closeSynced = set.SetKnown
	return &policyWatch{w, c}, nil
}

// run watches until ctx ends.
func (w *policyWatch) run(ctx context.Context) {
	for ctx.Err() == nil {
		switch err := w.client.Get().AbsPath("/apis", authz.APIVersion).MaxRetries(0).Timeout(versionTimeout).Do(ctx).Error(); {
		case err == nil:
			w.watch(ctx)
		case apierrors.IsNotFound(err): // an API server that is starting answers 503
			w.health.reset()
			w.replaceList(nil)
		}
		w.pause(ctx)
	}
}

// watch returns when the API server does not find the resource any more, or ctx ends.
func (w *policyWatch) watch(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.cluster.runReflector(ctx, w.newReflectorStore(), func(err error) {
		if apierrors.IsNotFound(err) {
			cancel()
		}
	})
}

// pause waits until it is time to ask for the CRD again.
func (w *policyWatch) pause(ctx context.Context) {
	store := w.cluster.store
	hasTLS := func(r *Record) bool { return r.TLS != nodecache.TLSDisabled }
	interval := w.cluster.gateway.interval
	step := min(interval, policyDiscoverEvery)
	for range interval / step {
		if !notify.Sleep(ctx, step/2+rand.N(step)) {
			return
		}
		if slices.ContainsFunc(store.OnNode(store.node), hasTLS) {
			return
		}
	}
}

// state returns [Status.Policies].
func (w *policyWatch) state() health.State {
	set := w.cluster.store.Policies()
	since, err := w.health.staleSince()
	switch {
	case !set.IsKnown() && since.IsZero():
		return health.Off(health.Starting, "not known yet, so sidecars keep the rules that they have")
	case !set.IsKnown():
		return health.Off(health.Error, "not known yet, so sidecars keep the rules that they have: "+err)
	case !since.IsZero():
		return health.On(health.Degraded, describePolicies(set).Message).With(err)
	case w.health.listCount() == 0:
		return health.Off(health.NotInstalled, "the cluster has no "+authz.Kind)
	}
	return describePolicies(set)
}

// describePolicies counts the policies, and names the first one that cannot be read.
func describePolicies(set *authz.Set) health.State {
	modes, unreadable, reason := map[string]int{}, "", health.Reason("")
	for _, p := range set.All() {
		if modes[p.Spec.Mode]++; p.Err != nil && unreadable == "" {
			reason = health.Degraded
			unreadable = fmt.Sprintf("; %s cannot be read and permits nothing: %v", p.Key(), p.Err)
		}
	}
	return health.On(reason,
		fmt.Sprintf("%d enforced, %d in shadow mode%s", modes[authz.ModeEnforce], modes[authz.ModeShadow], unreadable))
}

// Policies returns the AuthorizationPolicies.
func (s *Store) Policies() *authz.Set { return &s.policies }

// updatePolicies is [authz.Set.Update], and logs each new reason why a policy cannot be read.
func (s *Store) updatePolicies(removed []nodecache.Name, added ...*authz.Policy) {
	for _, p := range added {
		isLogged := func(old *authz.Policy) bool {
			return old.Name == p.Name && old.Err != nil && old.Err.Error() == p.Err.Error()
		}
		if p.Err != nil && !slices.ContainsFunc(s.policies.InNamespace(p.Namespace), isLogged) {
			s.log.Warn("an AuthorizationPolicy cannot be read, and permits nothing", "policy", p.Key().String(), "error", p.Err)
		}
	}
	s.policies.Update(removed, added...)
}
