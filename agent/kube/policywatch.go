package kube

import (
	"cmp"
	"context"
	"errors"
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

// policyDiscoverEvery replaces discoverEvery on nodes with mTLS pods, whose authorization rules depend on the result.
const policyDiscoverEvery = 2 * time.Second

// policyWatch watches AuthorizationPolicies while their CRD is installed. A failed, forbidden or missing list is not
// treated as empty, because that would disable all rules.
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
			c.store.updatePolicies([]nodecache.Name{{Namespace: namespace, Name: name}})
		},
	))
	w.closeSynced = c.store.setPoliciesKnown
	c.limitStorage(w, func(*storedObject) rest.Interface { return client })
	return &policyWatch{w, c}, nil
}

// run watches until ctx is done.
func (w *policyWatch) run(ctx context.Context) {
	isAbsent := false
	for ctx.Err() == nil {
		// Query the group and not the version, so that a CRD with only later versions counts as installed.
		switch err := w.get(ctx, "/apis/"+authz.Group); {
		case err == nil:
			isAbsent = false
			w.watch(ctx)
		case apierrors.IsNotFound(err) && !isAbsent:
			if err := w.confirmAbsent(ctx); err == nil {
				isAbsent = true
				w.health.reset()
				w.replaceList(nil)
			} else if ctx.Err() == nil {
				w.health.setError(err)
			}
		}
		w.pause(ctx)
	}
}

func (w *policyWatch) get(ctx context.Context, path string) error {
	return w.client.Get().AbsPath(path).MaxRetries(0).Timeout(versionTimeout).Do(ctx).Error()
}

// confirmAbsent returns nil if the CRD does not exist. A missing API group does not prove that: the CRD may serve no
// version, or the 404 may come from a proxy.
func (w *policyWatch) confirmAbsent(ctx context.Context) error {
	err := w.get(ctx, authz.CRDsPath+"/"+authz.CRDName)
	var status *apierrors.StatusError
	switch {
	case err == nil:
		return fmt.Errorf("CRD %s exists, but does not serve %s", authz.CRDName, authz.Version)
	case !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err):
		return fmt.Errorf("failed to get CRD %s: %w", authz.CRDName, err)
	case apierrors.IsNotFound(err) && errors.As(err, &status) &&
		status.ErrStatus.Details != nil && status.ErrStatus.Details.Name == authz.CRDName:
		return nil
	case len(w.heldNames()) == 0:
		// Agents may read the CRD only if the chart installed it. Deleting a CRD deletes its policies first.
		return nil
	}
	return fmt.Errorf("API %s was not found, but its policies were not deleted; "+
		"if you deleted the CRD, restart the agent: %w", authz.APIVersion, err)
}

// watch runs the reflector until the resource is not found or forbidden, or ctx is done. A forbidden resource may not
// exist either.
func (w *policyWatch) watch(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.cluster.runReflector(ctx, w.newReflectorStore(), func(err error) {
		if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
			cancel()
		}
	})
}

// pause waits until the next check for the CRD is due.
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
		return health.Off(health.Starting, "policies not loaded yet; sidecars keep their current rules")
	case !set.IsKnown():
		return health.Off(health.Error, "policies not loaded yet; sidecars keep their current rules: "+err)
	case !since.IsZero():
		return health.On(health.Degraded, describePolicies(set).Message).With(err)
	case w.health.listCount() == 0:
		return health.Off(health.NotInstalled, "CRD not installed: "+authz.Kind)
	}
	return describePolicies(set)
}

// describePolicies counts the policies by mode, and names the first invalid one, or else the first with a misspelled target.
func describePolicies(set *authz.Set) health.State {
	modes, unreadable, misspelt, reason := map[string]int{}, "", "", health.Reason("")
	for _, p := range set.All() {
		if modes[p.Spec.Mode]++; p.Err != nil && unreadable == "" {
			reason = health.Degraded
			unreadable = fmt.Sprintf("; %s is invalid and allows no calls: %v", p.Key(), p.Err)
		}
		if text := p.MisspeltTarget(); text != "" && misspelt == "" {
			reason = health.Degraded
			misspelt = fmt.Sprintf("; %s: %s", p.Key(), text)
		}
	}
	return health.On(reason,
		fmt.Sprintf("%d enforced, %d in shadow mode%s", modes[authz.ModeEnforce], modes[authz.ModeShadow], cmp.Or(unreadable, misspelt)))
}
