package kube

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"time"

	"k8s.io/apimachinery/pkg/watch"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// startCRDWatch triggers discovery whenever the CRD of a missing kind changes, because users apply CRDs and routes
// together. If the watch fails, for example without the RBAC permission, periodic discovery still finds the kind.
func (w *gatewayWatches) startCRDWatch(ctx context.Context, k *gatewayWatch) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	k.stop = func() { cancel(); <-done }
	go func() {
		defer close(done)
		for {
			// The API server ends a healthy watch after half an hour or more, and that one is replaced immediately.
			next := time.Now().Add(w.interval/2 + rand.N(w.interval))
			if err := w.watchCRD(ctx, k.resource+"."+gateway.Group); err != nil && ctx.Err() == nil {
				w.cluster.log.Debug("failed to watch a Gateway API CRD", "kind", k.kind, "error", err)
			}
			if !notify.Sleep(ctx, max(time.Until(next), time.Millisecond)) {
				return
			}
		}
	}()
}

// watchCRD watches the metadata of one CRD until the watch ends. An existing CRD counts as a change, so that none is
// missed between two watches.
func (w *gatewayWatches) watchCRD(ctx context.Context, name string) error {
	body, err := w.clients[gateway.Versions[0]].Get().AbsPath(authz.CRDsPath).MaxRetries(0).
		Param("watch", "true").Param("resourceVersion", "0").Param("fieldSelector", "metadata.name="+name).
		SetHeader("Accept", "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1").Stream(ctx)
	if err != nil {
		return err
	}
	defer body.Close()
	for events := json.NewDecoder(body); ; {
		var event struct{ Type watch.EventType }
		if err := events.Decode(&event); err != nil {
			return err
		}
		if event.Type == watch.Added || event.Type == watch.Modified {
			notify.Wake(w.crdChanged)
		}
	}
}
