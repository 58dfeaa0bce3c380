// Package uninstallguard maintains the Lease that exists while pods depend on the agents. The chart's pre-delete hook
// must delete that Lease, which an admission policy denies; see uninstall-check.yaml in the chart.
//
// Cached pods have no volumes, so the elected agent searches the API server for a few dependent pods, the witnesses. It
// searches again when a witness has ended. While there are none, it watches for the first.
package uninstallguard

import (
	"context"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// name is the name of the Lease, and of the Role with which the chart enables the guard.
	name       = "fingerpost-uninstall-check"
	annotation = "fingerpost.dev/dependents"
	podsPath   = "/api/v1/pods"

	maxWitnesses = 3
	// pollInterval applies to state in memory.
	pollInterval = time.Second
	// retryInterval follows an error, or the finding that the guard is disabled.
	retryInterval = time.Minute
	// resyncInterval bounds how long a Lease stays wrong after someone else has changed it.
	resyncInterval = 30 * time.Minute
	// restFactor is the minimum time between searches, as a multiple of the last search's duration.
	restFactor = 10
)

// Guard maintains the Lease. All fields are required.
type Guard struct {
	API       *kubeclient.Client
	Namespace string // of the agents
	IsElected func() bool
	Pod       func(uid string) *kube.Record // returns nil for an unknown pod
	Logger    *slog.Logger
}

// Run maintains the Lease whenever this agent is elected, until ctx is done.
func (g *Guard) Run(ctx context.Context) {
	for ctx.Err() == nil {
		if g.IsElected() {
			g.lead(ctx)
		}
		notify.Sleep(ctx, pollInterval)
	}
}

// lead calls sync, and cancels it if this agent loses the election.
func (g *Guard) lead(ctx context.Context) {
	var leading sync.WaitGroup
	defer leading.Wait()
	ctx, cancel := context.WithTimeout(ctx, resyncInterval)
	defer cancel()
	leading.Go(func() {
		waitWhile(ctx, g.IsElected)
		cancel()
	})
	if err := g.sync(ctx); err != nil && ctx.Err() == nil {
		g.Logger.Warn("failed to update the uninstall check; will retry", "lease", name, "error", err)
		notify.Sleep(ctx, retryInterval)
	}
}

// sync updates the Lease, and returns when the Lease may be out of date.
func (g *Guard) sync(ctx context.Context) error {
	var role metav1.PartialObjectMetadata
	err := g.API.Get(ctx, g.path("rbac.authorization.k8s.io", "roles"), &role)
	if apierrors.IsForbidden(err) || apierrors.IsNotFound(err) {
		notify.Sleep(ctx, retryInterval)
		return nil
	} else if err != nil {
		return err
	}
	isDependent := func(p *corev1.Pod) bool { return dependents.Is(p, g.Namespace) }
	start := time.Now()
	pods, version, err := kubeclient.Search(ctx, g.API, podsPath, isDependent)
	if err != nil {
		return err
	}
	rested := time.Now().Add(restFactor * time.Since(start))
	defer func() { notify.Sleep(ctx, time.Until(rested)) }()

	lease := g.path(coordinationv1.GroupName, "leases")
	if len(pods) == 0 {
		if err := g.API.Delete(ctx, lease); err != nil {
			return err
		}
		return kubeclient.Await(ctx, g.API, podsPath, version, isDependent)
	}
	var workloads, witnesses []string
	for _, p := range pods {
		if w := dependents.WorkloadName(p); len(witnesses) < maxWitnesses && !slices.Contains(workloads, w) {
			workloads, witnesses = append(workloads, w), append(witnesses, string(p.UID))
		}
	}
	if err := g.API.Apply(ctx, lease, "fingerpost", newLease(&role, workloads)); err != nil {
		return err
	}
	waitWhile(ctx, func() bool { return !slices.ContainsFunc(witnesses, g.hasEnded) })
	return nil
}

// newLease returns the Lease. Its owner takes it along when the chart is removed without hooks.
func newLease(owner *metav1.PartialObjectMetadata, workloads []string) *coordinationv1.Lease {
	return &coordinationv1.Lease{
		TypeMeta: metav1.TypeMeta{APIVersion: coordinationv1.SchemeGroupVersion.String(), Kind: "Lease"},
		ObjectMeta: metav1.ObjectMeta{
			Name:        name,
			Annotations: map[string]string{annotation: strings.Join(workloads, ", ")},
			OwnerReferences: []metav1.OwnerReference{
				{APIVersion: owner.APIVersion, Kind: owner.Kind, Name: owner.Name, UID: owner.UID},
			},
		},
	}
}

func (g *Guard) path(group, resource string) string {
	return "/apis/" + group + "/v1/namespaces/" + url.PathEscape(g.Namespace) + "/" + resource + "/" + name
}

func (g *Guard) hasEnded(uid string) bool {
	p := g.Pod(uid)
	return p == nil || p.State == nodecache.Draining ||
		slices.Contains([]string{podrecord.ReasonSucceeded, podrecord.ReasonFailed, podrecord.ReasonTerminating}, p.Reason)
}

func waitWhile(ctx context.Context, holds func() bool) {
	for ctx.Err() == nil && holds() {
		notify.Sleep(ctx, pollInterval)
	}
}
