package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// guardPause is the minimum time between two updates of the annotation. Replicas can briefly disagree about its value.
const guardPause = 250 * time.Millisecond

// rollbackGuard maintains [authz.PortsAnnotation].
type rollbackGuard struct {
	api      *kubeclient.Client
	log      *slog.Logger
	crds     *kubeclient.Objects[metav1.PartialObjectMetadata]
	policies *kubeclient.Objects[authz.PortsUsage]
	changed  chan struct{} // signals a change to crds or policies
}

func newRollbackGuard(api *kubeclient.Client, log *slog.Logger) *rollbackGuard {
	g := &rollbackGuard{api: api, log: log, changed: make(chan struct{}, 1)}
	wake := func() { notify.Wake(g.changed) }
	const onlyOurs = "metadata.name=" + authz.CRDName
	g.crds = kubeclient.NewObjects[metav1.PartialObjectMetadata](api, authz.CRDsPath, onlyOurs, wake)
	g.policies = kubeclient.NewObjects[authz.PortsUsage](api, authz.PoliciesPath, "", wake)
	return g
}

// run keeps the annotation current until ctx is canceled.
func (g *rollbackGuard) run(ctx context.Context) {
	var watches sync.WaitGroup
	defer watches.Wait()
	watches.Go(func() { g.crds.Run(ctx) })
	watches.Go(func() { g.policies.Run(ctx) })
	var reported string
	for {
		var retry <-chan time.Time
		if err := g.sync(ctx); err == nil {
			reported = ""
		} else if retry = time.After(retryInterval); isNewFailure(ctx, err, reported) {
			reported = err.Error()
			g.log.Warn("failed to record which AuthorizationPolicies use ports; retrying", "error", err)
		}
		select {
		case <-g.changed:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

func isNewFailure(ctx context.Context, err error, reported string) bool {
	return ctx.Err() == nil && !errors.Is(err, kubeclient.ErrNotListed) && err.Error() != reported
}

// sync updates the annotation, if the CRD is installed.
func (g *rollbackGuard) sync(ctx context.Context) error {
	crds, err := g.crds.All()
	crd := crds[authz.CRDName]
	if crd == nil {
		return err
	}
	policies, err := g.policies.All()
	if err != nil {
		return err
	}
	var users []string
	for name, p := range policies {
		if p.UsesPorts() {
			users = append(users, name)
		}
	}
	value := authz.FormatPortsUsers(users)
	if crd.Annotations[authz.PortsAnnotation] == value {
		return nil
	}
	defer time.Sleep(guardPause)
	err = g.api.Apply(ctx, authz.CRDsPath+"/"+authz.CRDName, protocol.ControllerName, map[string]any{
		"apiVersion": "apiextensions.k8s.io/v1",
		"kind":       "CustomResourceDefinition",
		"metadata": map[string]any{
			"name":        authz.CRDName,
			"annotations": map[string]string{authz.PortsAnnotation: value},
		},
	})
	if err != nil {
		return fmt.Errorf("failed to annotate the CRD: %w", err)
	}
	return nil
}
