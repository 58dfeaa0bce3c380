// Package bundle hands the certificates of the CAs to those who need them. It copies the ConfigMap fingerpost-ca of the
// controller's namespace, which package ca writes, to all namespaces, and into objects that tell the API server how to
// verify the controller.
//
// As kube-root-ca.crt, the ConfigMap is in every namespace: a pod that mounts it never waits for it, whether the pod, its
// namespace or Pod Security decides that it reaches its agent by TLS.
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
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// checkInterval is how often the publisher looks without an event whether everything is as it should be: the
	// objects of [Options.Publish] may be installed at any time.
	checkInterval = 10 * time.Second
	// retryInterval is the pause after an error, and settleTime the one after a change, which is seldom alone.
	retryInterval = 2 * time.Second
	settleTime    = 50 * time.Millisecond
	// maxLogged bounds how many failed namespaces a log line names.
	maxLogged = 5
)

// Options are those of a [Publisher]. API, Namespace and Log are needed.
type Options struct {
	API       *kubeclient.Client
	Namespace string // of the controller, whose ConfigMap is copied
	Log       *slog.Logger
	// Publish write the bundle, as PEM, into other objects. They return nil if these do not exist.
	Publish []func(ctx context.Context, api *kubeclient.Client, bundle []byte) error
}

// Publisher copies the bundle. Several may run at the same time: they write the same.
type Publisher struct {
	Options
	changed    chan struct{} // has a value after a change
	namespaces *kubeclient.Objects[namespace]
	configMaps *kubeclient.Objects[configMap]

	current, outdated atomic.Int64 // namespaces that have the present bundle, and those that have not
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

// NewPublisher returns a publisher that does nothing yet.
func NewPublisher(o Options) *Publisher {
	p := &Publisher{Options: o, changed: make(chan struct{}, 1)}
	notify := func() {
		notify.Wake(p.changed)
	}
	p.namespaces = kubeclient.NewObjects[namespace](o.API, "/api/v1/namespaces", "", notify)
	// One watch for all: the original of a copy that is seen has been seen before, so no old one replaces a copy.
	p.configMaps = kubeclient.NewObjects[configMap](o.API, "/api/v1/configmaps", "metadata.name="+protocol.CAName, notify)
	return p
}

// Run publishes the bundle after each change, until ctx ends.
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
				p.Log.Warn("the CA is not published everywhere", "error", strings.ReplaceAll(err.Error(), "\n", "; "))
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

// Counts returns how many namespaces have the present bundle, and how many have not.
func (p *Publisher) Counts() (current, outdated int64) {
	return p.current.Load(), p.outdated.Load()
}

// publish writes what differs.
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
		return nil // until the CA is there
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
			return err // the API server does not answer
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

// write copies the original into a namespace, in place of the ConfigMap that was found there, if there is one. If another controller was faster, its
// event leads to the next look.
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
