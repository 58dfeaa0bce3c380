//go:build linux

package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/process"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// firstCollectTimeout limits how long the agent waits, after the source has synced, for the first discovery attempt on
// each owner. It must be below the 15s after which gRPC clients treat a requested resource as nonexistent.
const firstCollectTimeout = 10 * time.Second

// becomeReady is called once the source has listed all objects. It starts serving clients when those are published,
// discovery was attempted for each owner, and redirection has started. Only publishing can take longer than
// firstCollectTimeout: a client must not receive a partial configuration.
func (a *Agent) becomeReady(ctx context.Context) {
	begun := time.Now()
	timeout, cancel := context.WithTimeout(ctx, firstCollectTimeout)
	defer cancel()
	err := a.collector.FirstAttempts(timeout)
	if ctx.Err() != nil {
		return
	}
	a.directory.Budget().Open()
	a.publisher.PublishChanges()
	// Otherwise, reconnecting clients would briefly lose their transcoding routes.
	a.publisher.WaitForDescriptors(timeout)
	if a.redirection != nil {
		// Otherwise, an application could start and dial before its connections are redirected.
		select {
		case <-a.redirection.Started():
		case <-timeout.Done():
		}
	}
	hasCaughtUp := a.stages.CaughtUp().IsReached()
	if hasCaughtUp {
		a.publisher.MarkSynced()
	} else {
		// The watch may still deliver objects that are newer than the checkpoint.
		a.publishCompleteness(xds.Pending)
	}
	a.strict.Sync() // applications start as soon as their sidecars are configured
	a.server.SetReady()
	a.stages.MarkReady()
	after := time.Since(begun).Round(time.Millisecond)
	if err != nil {
		a.log.Warn("ready, but discovery is incomplete for some revisions", "after", after, "missing", a.missingOwners())
	} else {
		a.log.Info("ready", "after", after)
	}
	if !hasCaughtUp {
		select {
		case <-a.stages.CaughtUp():
			a.publisher.PublishChanges()
			a.publisher.MarkSynced()
			a.publishCompleteness(xds.Complete)
		case <-ctx.Done():
		}
	}
	a.restoreGC()
	process.ReleaseMemory(a.log)
}

// publishCompleteness tells the server whether a missing shared resource is known not to exist.
func (a *Agent) publishCompleteness(c xds.Completeness) {
	a.server.Publish(xds.Update{Evidence: map[xds.Scope]xds.Completeness{xds.Shared: c}})
}

// Ready returns nil if the agent serves clients and the ADS socket leads to this process. Otherwise, the error
// describes what is missing.
func (a *Agent) Ready(ctx context.Context) error {
	if state, reason := a.readinessState(); state != gateOpen {
		return fmt.Errorf("the agent is not ready: %s", reason)
	}
	return a.handover.CheckReachable(ctx)
}

// readinessState returns the state of the gate and what is still pending.
func (a *Agent) readinessState() (state, reason string) {
	missing := a.missingOwners()
	if a.stages.Ready().IsReached() {
		return gateOpen, missing
	}
	switch s := a.source.Status(); {
	case !s.Synced && s.Error != "":
		return gateClosed, "cache not synced: " + s.Error
	case !s.Synced:
		return gateClosed, "cache not synced"
	case missing != "":
		return gateClosed, missing
	}
	return gateClosed, "finishing startup"
}

// missingOwners lists the owners with incomplete discovery, or returns "" if there are none.
func (a *Agent) missingOwners() string {
	// Owners holds the directory lock for a long time, so avoid it on the common path of a probe.
	if c := a.directory.Counts().Owners; c[nodecache.Unknown]+c[nodecache.Collecting]+c[nodecache.Failed] == 0 {
		return ""
	}
	var names []string
	for _, o := range a.directory.Owners() {
		if !o.Knowledge.IsFinal() {
			names = append(names, fmt.Sprintf("%s/%s (%s)", o.Workload.Namespace, o.Name, o.Knowledge))
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	n := len(names)
	const shown = 5
	if n > shown {
		names = append(names[:shown], "…")
	}
	return fmt.Sprintf("discovery pending for %s: %s", format.Plural(n, "revision"), strings.Join(names, ", "))
}

// startupWait is how long a call at the previous agent's placeholder waits for this agent to become ready.
const startupWait = 10 * time.Second

// clusterReadiness reports whether a cluster has endpoints. A starting agent does not know the redirect addresses yet,
// and must not take them for those of deleted Services.
func (a *Agent) clusterReadiness(namespace, cluster string) resources.Readiness {
	ready := a.stages.Ready()
	if resources.IsRedirected(cluster) && !ready.IsReached() {
		return resources.Readiness{Reason: "the agent on this node is starting", Wait: startupWait, Ready: ready}
	}
	return a.compiler.Readiness(a.directory, namespace, cluster)
}

// canLease reports whether the agent may renew the sidecars' leases, because it can resolve any redirect address to
// current endpoints. If not, it also returns the channel to wait for.
func (a *Agent) canLease() (bool, <-chan struct{}) {
	switch {
	case !a.stages.Ready().IsReached():
		return false, a.stages.Ready()
	case !a.stages.CaughtUp().IsReached():
		return false, a.stages.CaughtUp()
	case a.redirection == nil:
		return true, nil
	}
	return a.redirection.KnowsNumbers()
}
