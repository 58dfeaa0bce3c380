// Package bundle distributes the CA bundle. It copies the fingerpost-ca ConfigMap, which package ca writes in the
// controller's namespace, to every other namespace and into the objects that the API server uses to verify the
// controller.
//
// Like kube-root-ca.crt, the ConfigMap exists in every namespace. A pod that mounts it therefore never has to wait for
// it, whether xDS over TLS was selected by the pod, its namespace or Pod Security.
package bundle

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/ca"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// checkInterval is the resync period. The objects that [Options.Publish] writes to are not watched and may be
	// installed at any time.
	checkInterval = 10 * time.Second
	// retryInterval is the delay after an error. settleTime is the delay after a change, which batches bursts.
	retryInterval = 2 * time.Second
	settleTime    = 50 * time.Millisecond
	// maxLogged is the maximum number of failed namespaces listed in a log line.
	maxLogged = 5
)

// Options configures a [Publisher]. API, Namespace and Log are required.
type Options struct {
	API       *kubeclient.Client
	Namespace string // the controller's namespace, which holds the source ConfigMap
	Log       *slog.Logger
	// Publish lists functions that write the PEM bundle into other objects. Each returns nil if its object does not
	// exist.
	Publish []func(ctx context.Context, api *kubeclient.Client, bundle []byte) error
}

// Publisher copies the bundle. Several publishers can run concurrently, because they write identical data.
type Publisher struct {
	Options
	changed    chan struct{} // signals a change
	namespaces *kubeclient.Objects[namespace]
	configMaps *kubeclient.Objects[configMap]

	current, outdated atomic.Int64 // number of namespaces with and without the current bundle
}

type namespace struct {
	Metadata struct {
		DeletionTimestamp *metav1.Time
	}
}

type configMap struct {
	Metadata struct {
		ResourceVersion string
	}
	Data map[string]string
}

// NewPublisher returns a publisher. Call [Publisher.Run] to start it.
func NewPublisher(o Options) *Publisher {
	p := &Publisher{Options: o, changed: make(chan struct{}, 1)}
	notify := func() {
		notify.Wake(p.changed)
	}
	p.namespaces = kubeclient.NewObjects[namespace](o.API, "/api/v1/namespaces", "", notify)
	// A single watch orders the source before its copies, so a stale source never overwrites a newer copy.
	p.configMaps = kubeclient.NewObjects[configMap](o.API, "/api/v1/configmaps", "metadata.name="+protocol.CAName, notify)
	return p
}

// Run publishes the bundle after each change, until ctx is canceled.
func (p *Publisher) Run(ctx context.Context) {
	var watches sync.WaitGroup
	defer watches.Wait()
	watches.Go(func() { p.namespaces.Run(ctx) })
	watches.Go(func() { p.configMaps.Run(ctx) })
	var reported string
	for {
		wait := checkInterval
		err := p.publish(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, kubeclient.ErrNotListed):
		case err != nil:
			wait = retryInterval
			if err.Error() != reported {
				p.Log.Warn("failed to publish the CA bundle", "error", strings.ReplaceAll(err.Error(), "\n", "; "))
			}
			reported = err.Error()
		default:
			reported = ""
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-p.changed:
			if !notify.Sleep(ctx, settleTime) {
				return
			}
		}
	}
}

// Counts returns the number of namespaces with and without the current bundle.
func (p *Publisher) Counts() (current, outdated int64) {
	return p.current.Load(), p.outdated.Load()
}

// publish updates every outdated copy of the bundle.
func (p *Publisher) publish(ctx context.Context) error {
	configMaps, err := p.configMaps.All()
	if err != nil {
		return err
	}
	namespaces, err := p.namespaces.All()
	if err != nil {
		return err
	}
	original := configMaps[p.Namespace+"/"+protocol.CAName]
	if original == nil || original.Data[protocol.CAKey] == "" {
		return nil // no CA yet
	}
	var failed []error
	current := int64(0)
	for _, name := range slices.Sorted(maps.Keys(namespaces)) {
		if name == p.Namespace || namespaces[name].Metadata.DeletionTimestamp != nil {
			continue
		}
		found := configMaps[name+"/"+protocol.CAName]
		var err error
		if found == nil || !maps.Equal(found.Data, original.Data) {
			err = p.write(ctx, name, found, original)
		}
		switch {
		case err != nil && kubeclient.Code(err) == 0:
			return err // the API server is unreachable
		case err != nil:
			failed = append(failed, fmt.Errorf("ConfigMap %s/%s: %w", name, protocol.CAName, err))
		default:
			current++
		}
	}
	p.current.Store(current)
	p.outdated.Store(int64(len(failed)))
	if more := len(failed) - maxLogged; more > 0 {
		failed = append(failed[:maxLogged], fmt.Errorf("and %d more", more))
	}
	for _, publish := range p.Publish {
		if err := publish(ctx, p.API, []byte(original.Data[protocol.CAKey])); err != nil {
			failed = append(failed, err)
		}
	}
	return errors.Join(failed...)
}

// write creates a namespace's copy of original, or replaces found if it is not nil. Losing a race with another
// controller is not an error, because that write triggers the next sync.
func (p *Publisher) write(ctx context.Context, namespace string, found, original *configMap) error {
	next := ca.NewConfigMap(namespace, nil)
	next.Data = original.Data
	method, at := http.MethodPost, path(namespace)
	if found != nil {
		next.ResourceVersion = found.Metadata.ResourceVersion
		method, at = http.MethodPut, at+"/"+protocol.CAName
	}
	err := p.API.Send(ctx, method, at, nil, next, nil)
	switch kubeclient.Code(err) {
	case http.StatusConflict, http.StatusNotFound:
		return nil
	}
	return err
}

func path(namespace string) string { return "/api/v1/namespaces/" + namespace + "/configmaps" }
