package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/process"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
)

// The agent answers no client before it is ready: the gate of fingerpost status is closed.
const (
	gateOpen   = "open"
	gateClosed = "closed"
)

// firstCollectTimeout bounds how long the agent waits, after the source has synced, for the
// first attempt to collect from each owner. It is below the 15 s after which gRPC clients
// take a name without an answer as absent.
const firstCollectTimeout = 10 * time.Second

// becomeReady answers clients once the source has synced, every listed object is published,
// each owner was asked once what it serves and redirection has started, or firstCollectTimeout
// has passed.
func (a *Agent) becomeReady(ctx context.Context) {
	select {
	case <-a.source.Synced():
	case <-ctx.Done():
		return
	}
	begun := time.Now()
	timeout, cancel := context.WithTimeout(ctx, firstCollectTimeout)
	defer cancel()
	err := a.collector.FirstAttempts(timeout)
	if ctx.Err() != nil {
		return
	}
	a.publisher.PublishChanges()
	// Otherwise clients that connect again would lose the routes of transcoded calls for a moment.
	a.publisher.WaitForDescriptors(timeout)
	if a.redirection != nil {
		// Otherwise an application could start, and dial, before its connections are redirected.
		select {
		case <-a.redirection.Started():
		case <-timeout.Done():
		}
	}
	current := a.isCurrent()
	if current {
		a.publisher.MarkSynced()
	} else {
		// The watch may still bring what is not in the checkpoint.
		a.publishCompleteness(xds.Pending)
	}
	a.strict.Sync() // an application starts once its sidecar is answered
	a.server.SetReady()
	close(a.ready)
	after := time.Since(begun).Round(time.Millisecond)
	if err != nil {
		a.log.Warn("ready, though not every owner was asked what it serves", "after", after, "missing", a.missingOwners())
	} else {
		a.log.Info("ready", "after", after)
	}
	if !current {
		select {
		case <-a.source.Current():
			a.publisher.PublishChanges()
			a.publisher.MarkSynced()
			a.publishCompleteness(xds.Complete)
		case <-ctx.Done():
		}
	}
	a.restoreGC()
	process.ReleaseMemory(a.log)
}

// publishCompleteness tells the server whether a shared resource that is absent does not exist.
func (a *Agent) publishCompleteness(c xds.Completeness) {
	a.server.Publish(xds.Update{Evidence: map[xds.Scope]xds.Completeness{xds.Shared: c}})
}

// runWhenReady runs what reports changes, once the agent is ready: what it learns before is
// how it found the cluster.
func (a *Agent) runWhenReady(ctx context.Context, run func(context.Context)) {
	select {
	case <-a.ready:
		run(ctx)
	case <-ctx.Done():
	}
}

// Ready returns nil if the agent answers clients and a client that dials the ADS socket
// reaches this process, else what is missing.
func (a *Agent) Ready(ctx context.Context) error {
	if state, reason := a.readinessState(); state != gateOpen {
		return fmt.Errorf("the agent is not ready: %s", reason)
	}
	return a.handover.CheckReachable(ctx)
}

// isCurrent reports whether the agent has heard of everything that happened before it started.
func (a *Agent) isCurrent() bool { return notify.IsClosed(a.source.Current()) }

// knowsAllNames reports whether an authority that names nothing here names nothing in the
// cluster. What owners serve may still be unknown.
func (a *Agent) knowsAllNames() bool { return notify.IsClosed(a.ready) && a.isCurrent() }

// readinessState returns the state of the gate, with what is missing.
func (a *Agent) readinessState() (state, reason string) {
	missing := a.missingOwners()
	if notify.IsClosed(a.ready) {
		return gateOpen, missing
	}
	switch s := a.source.Status(); {
	case !s.Synced && s.Error != "":
		return gateClosed, "the source has not synced: " + s.Error
	case !s.Synced:
		return gateClosed, "the source has not synced"
	case missing != "":
		return gateClosed, missing
	}
	return gateClosed, "opening"
}

// missingOwners names the owners of which it is not known what they serve; empty if there
// are none.
func (a *Agent) missingOwners() string {
	// Owners locks the directory for long. A probe of an agent that knows all owners must not.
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
	return fmt.Sprintf("%d owners not known yet: %s", n, strings.Join(names, ", "))
}

// knowsTLSModes reports whether the store has the present labels of all pods and namespaces.
func (a *Agent) knowsTLSModes() bool {
	cluster, ok := a.source.(*kube.Cluster)
	return a.isCurrent() && (!ok || cluster.KnowsNamespaces())
}
