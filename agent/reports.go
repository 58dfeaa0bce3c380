package agent

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/startuptaint"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Any client can claim to be a pod. So rejections become Events only for pods of this node,
// rejectionBurst at once and rejectionRate a second.
const (
	rejectionRate  = 0.1
	rejectionBurst = 32
)

// newWriter makes what writes Events, and statuses of routes, to the API server.
func (a *Agent) newWriter(config *rest.Config) (err error) {
	const part = "reports"
	a.health.Set(part, health.Off(health.Starting, "not elected yet"))
	a.writer, err = report.NewWriter(config, report.WriterOptions{
		Namespace: a.config.LeaseNamespace, Name: a.config.LeaseName, Node: a.config.nodeName(),
		Health: func(state health.State) { a.health.Set(part, state) }, Logger: a.log, Metrics: a.registry,
	})
	if err != nil {
		return err
	}
	a.routeStatuses, err = report.NewStatuses(config, report.StatusOptions{
		Directory: a.directory, Routes: a.store.Routes(), Writer: a.writer, Metrics: a.registry,
		Current: func() bool { return a.source.Status().RoutesCurrent },
	})
	return err
}

// newWatcher makes what reports changes of what owners serve.
func (a *Agent) newWatcher() *report.Watcher {
	o := report.Options{
		Directory: a.directory, Logger: a.log, Metrics: a.registry,
		History: a.history, Say: func(report.Event) {},
		Claimants: func(namespace, service string) (string, []*nodecache.Owner) {
			a.publisher.PublishChanges()
			return a.compiler.ConflictingProviders(namespace, service)
		},
	}
	if a.writer != nil {
		o.Say = a.writer.Say
	}
	return report.NewWatcher(o)
}

// newRejectionReporter returns what records that a client has rejected resources, and writes
// an Event if the client's text is new.
func (a *Agent) newRejectionReporter() func(ads.Refusal) {
	limit := flowcontrol.NewTokenBucketRateLimiter(rejectionRate, rejectionBurst)
	return func(r ads.Refusal) {
		a.decisionLog.Rejected(r)
		client, err := resources.ParseClient(r.Node)
		if err != nil || r.Said || a.writer == nil {
			return
		}
		pod := a.store.Pod(client.Namespace, client.Pod)
		if pod != nil && pod.Node == a.config.nodeName() && limit.TryAccept() {
			a.writer.Say(report.Rejected(&pod.Pod, r.Type.String(), r.Error))
		}
	}
}

const (
	// taintPollInterval is how often a ready agent looks whether it has the sockets, and the time
	// after which it tries again to remove the taint. That time doubles up to maxTaintRetry.
	taintPollInterval = 500 * time.Millisecond
	maxTaintRetry     = time.Minute
)

// removeStartupTaint removes the startup taint from this node once the agent is ready. If
// the agent fails later, the taint does not come back, so no pod moves.
func (a *Agent) removeStartupTaint(ctx context.Context) {
	const part = "startup-taint"
	a.health.Set(part, health.Off(health.Starting, "waits until this agent is ready"))
	client, err := a.newNodeClient()
	if err != nil {
		a.health.Set(part, health.Failed(err))
		return
	}
	select {
	case <-a.ready:
	case <-ctx.Done():
	}
	for wait := taintPollInterval; ctx.Err() == nil; {
		if a.Ready(ctx) == nil {
			attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
			removed, err := startuptaint.Remove(attempt, client, a.config.nodeName())
			cancel()
			if err == nil {
				if removed {
					a.log.Info("startup taint lifted", "node", a.config.nodeName())
				}
				a.health.Set(part, health.OK)
				return
			}
			if wait == taintPollInterval && ctx.Err() == nil {
				a.log.Warn("startup taint stays; it is tried again", "error", err)
			}
			a.health.Set(part, health.Failed(err))
			wait = min(2*wait, maxTaintRetry)
		}
		notify.Sleep(ctx, wait)
	}
}

func (a *Agent) newNodeClient() (rest.Interface, error) {
	config, err := a.config.restConfig()
	if err != nil {
		return nil, err
	}
	return kubeclient.NewREST(config, nil, corev1.SchemeGroupVersion, kubeclient.Codecs())
}
