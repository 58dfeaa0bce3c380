//go:build linux

package agent

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Any client can claim to be a pod, so xDS rejections become Events only for pods on this node, and are rate-limited to
// rejectionRate per second with a burst of rejectionBurst.
const (
	rejectionRate  = 0.1
	rejectionBurst = 32
)

// newWriter creates the writers of Events and route statuses.
func (a *Agent) newWriter(config *rest.Config) (err error) {
	const component = "reports"
	a.health.Set(component, health.Off(health.Starting, "waiting for leader election"))
	a.writer, err = report.NewWriter(config, report.WriterOptions{
		Namespace: a.config.LeaseNamespace, Name: a.config.LeaseName, Node: a.config.nodeName(),
		Health: func(state health.State) { a.health.Set(component, state) }, Logger: a.log, Metrics: a.registry,
	})
	if err != nil {
		return err
	}
	a.store.ReportIgnored(func(object corev1.ObjectReference, message string) {
		a.writer.Say(report.Ignored(object, message))
	})
	a.routeStatuses, err = report.NewStatuses(config, report.StatusOptions{
		Directory: a.directory, Routes: a.store.Routes(), Writer: a.writer, Metrics: a.registry,
		Current: a.stages.HasFreshRoutes,
	})
	return err
}

// newWatcher creates the watcher that reports changes in the services that owners serve.
func (a *Agent) newWatcher() *report.Watcher {
	o := report.Options{
		Directory: a.directory, Logger: a.log, Metrics: a.registry,
		WaitsForCallsByName: true,
		History:             a.history, Say: func(report.Event) {},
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

// newRejectionReporter returns a callback that records a client's NACK, and writes an Event if the error message is
// new.
func (a *Agent) newRejectionReporter() func(ads.Refusal) {
	limit := flowcontrol.NewTokenBucketRateLimiter(rejectionRate, rejectionBurst)
	return func(r ads.Refusal) {
		a.decisionLog.Rejected(r)
		client, err := resources.ParseClient(r.Node)
		if err != nil || r.Said || a.writer == nil {
			return
		}
		pod := a.localPod(client.Namespace, client.Pod)
		if pod != nil && limit.TryAccept() {
			a.writer.Say(report.Rejected(pod, r.Type.String(), r.Error))
		}
	}
}

const (
	// taintPollInterval is how often a ready agent checks whether it holds the sockets. It is also the initial backoff
	// after a failure to remove the taint, which doubles up to maxTaintRetry.
	taintPollInterval = 500 * time.Millisecond
	maxTaintRetry     = time.Minute
)

// removeStartupTaint removes the startup taint from this node once the agent is ready. The taint is not restored if the
// agent fails later, so no pods are moved.
func (a *Agent) removeStartupTaint(ctx context.Context) {
	const component = "startup-taint"
	a.health.Set(component, health.Off(health.Starting, "waiting for the agent to become ready"))
	client, err := a.newNodeClient()
	if err != nil {
		a.health.Set(component, health.Failed(err))
		return
	}
	select {
	case <-a.stages.Ready():
	case <-ctx.Done():
	}
	retry := backoff.Doubling(2*taintPollInterval, maxTaintRetry)
	for wait := taintPollInterval; ctx.Err() == nil; {
		if a.Ready(ctx) == nil {
			attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
			removed, err := startuptaint.Remove(attempt, client, a.config.nodeName())
			cancel()
			if err == nil {
				if removed {
					a.log.Info("removed startup taint", "node", a.config.nodeName())
				}
				a.health.Set(component, health.OK)
				return
			}
			if wait == taintPollInterval && ctx.Err() == nil {
				a.log.Warn("failed to remove startup taint; will retry", "error", err)
			}
			a.health.Set(component, health.Failed(err))
			wait = retry.Step()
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

// reportDetected tells a Service's owner that one of its ports is load-balanced for a client on this node. The agents of
// all the client's nodes write the same Event, which exists only once.
func (a *Agent) reportDetected(p detection.Port, client detection.Client) {
	if a.writer == nil {
		return
	}
	a.writer.Say(report.Event{
		Object: corev1.ObjectReference{
			APIVersion: "v1", Kind: "Service", Namespace: p.Namespace, Name: p.Service, UID: types.UID(p.UID),
		},
		Own:    true,
		Reason: report.ReasonHTTP2Detected,
		Message: fmt.Sprintf("Detected HTTP/2 from %s to port %d, and load-balancing its requests. "+
			"If the server keeps sessions in memory, opt out: %s", client, p.Port, p.OptOutCommand()),
	})
}
