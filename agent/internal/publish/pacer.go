package publish

import (
	"maps"
	"time"

	"github.com/fingerpost/fingerpost/xds"
)

// Each update of a cluster carries all its endpoints, so a rollout would cost every caller the square of the cluster's
// size. Small changes of large clusters are therefore merged. Until they arrive, a few calls reach a pod that has just
// stopped, and are retried.
const (
	// minPacedEndpoints leaves out a Service of 100 pods, even while a rollout adds new ones.
	minPacedEndpoints = 160
	// The minimum time between two updates of a cluster.
	pausePerEndpoint, maxPause = time.Millisecond, 5 * time.Second
	// urgentPercent is the share of changed endpoints at which an update does not wait.
	urgentPercent = 5
)

// pacer delays updates of large ClusterLoadAssignments. It is not safe for concurrent use.
type pacer struct {
	// publish is called from a timer. It must call due as it would a method of the pacer, and publish the result.
	publish   func(due func() xds.Update)
	pauses    map[xds.ID]*pause
	isStopped bool
}

// pause is the time after an update of a large cluster.
type pause struct {
	sent endpointSet
	next *xds.Resource // nil if nothing has changed since
}

func newPacer(publish func(due func() xds.Update)) pacer {
	return pacer{publish: publish, pauses: map[xds.ID]*pause{}}
}

// pace returns the part of an update that must be published now, with the delayed endpoints that it depends on.
func (p *pacer) pace(u xds.Update) xds.Update {
	set := p.endPauses(u)
	for _, r := range u.Set {
		if r.Type != xds.Endpoint || p.isStopped || p.admit(r) {
			set = append(set, r)
		}
	}
	u.Set = set
	return u
}

// endPauses ends the pauses of the clusters that an update replaces, removes or may route calls to, and returns their
// delayed endpoints.
func (p *pacer) endPauses(u xds.Update) (due []*xds.Resource) {
	if len(p.pauses) == 0 {
		return nil
	}
	names, hasRoutes := map[string]bool{}, false
	for _, id := range u.Remove {
		delete(p.pauses, id)
		names[id.Name] = true
	}
	for _, r := range u.Set {
		names[r.Name] = names[r.Name] || r.Type == xds.Cluster
		hasRoutes = hasRoutes || r.Type == xds.Route || r.Type == xds.Listener
	}
	for id := range p.pauses {
		if hasRoutes || names[id.Name] {
			due = append(due, p.end(id)...)
		}
	}
	return due
}

// end ends a pause, and returns any delayed resource.
func (p *pacer) end(id xds.ID) []*xds.Resource {
	next := p.pauses[id].next
	if delete(p.pauses, id); next == nil {
		return nil
	}
	return []*xds.Resource{next}
}

// admit reports whether endpoints may be published now, in which case a pause starts. Otherwise it keeps them.
func (p *pacer) admit(r *xds.Resource) bool {
	endpoints := largeEndpointSet(r.Body.GetValue())
	if last := p.pauses[r.ID]; last != nil && 100*endpoints.differences(last.sent) < urgentPercent*len(endpoints) {
		last.next = r
		return false
	}
	if delete(p.pauses, r.ID); endpoints == nil {
		return true
	}
	id, current := r.ID, &pause{sent: endpoints}
	p.pauses[id] = current
	time.AfterFunc(min(time.Duration(len(endpoints))*pausePerEndpoint, maxPause), func() {
		p.publish(func() xds.Update {
			if p.pauses[id] != current {
				return xds.Update{}
			}
			return p.pace(xds.Update{Set: p.end(id)})
		})
	})
	return true
}

// stop returns all delayed endpoints, and delays no more.
func (p *pacer) stop() (u xds.Update) {
	p.isStopped = true
	for id := range p.pauses {
		u.Set = append(u.Set, p.end(id)...)
	}
	return u
}

// A rebuild of the route tables puts its namespace in debt, for much longer than the agent and a sidecar need for it. The
// largest tables that one namespace can cause can be rebuilt five times at once, and then every ten seconds.
const (
	debtPerMiB   = 150 * time.Millisecond
	maxTableDebt = 10 * time.Second // for one rebuild
	tableCredit  = 4 * maxTableDebt
)

// tablePacer implements [routes.TablePacer]. It has the time at which each namespace is out of debt. The compiler's
// lock guards it.
type tablePacer map[string]time.Time

func (p tablePacer) MustWait(namespace string) bool { return time.Until(p[namespace]) > tableCredit }

func (p tablePacer) Rebuilt(namespace string, cost int) {
	now := time.Now()
	maps.DeleteFunc(p, func(_ string, until time.Time) bool { return until.Before(now) })
	until, isInDebt := p[namespace]
	if !isInDebt {
		until = now
	}
	p[namespace] = until.Add(min(debtPerMiB*time.Duration(cost>>20), maxTableDebt))
}
