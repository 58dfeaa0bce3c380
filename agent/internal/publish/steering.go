package publish

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// steeringRetention is how long a pool keeps a neutral steering after it was withdrawn. Without steering the weights are
// always the same, so a client that calls between brief faults would always start at the same pod.
const steeringRetention = time.Hour

// steering is the published state of the load balancer. Publisher.mu guards it.
type steering struct {
	pools   map[resources.PoolID]steeredPool
	runtime map[string]map[string]float64 // by the namespaces of pools
	stopped bool
}

type steeredPool struct {
	withdrawnAt time.Time // zero while the pool is steered
	choices     uint8     // see [resources.Steering.Choices]
}

// afterStop returns the steering that a stopping agent leaves behind, which is nil if possible. It keeps the number of
// choices, because a change makes sidecars close their connections to the pool. Without an agent, they would then fall
// back to the ClusterIP.
func (p steeredPool) afterStop() *resources.Steering {
	if p.choices == 0 {
		return nil
	}
	return &resources.Steering{Bias: resources.DefaultBias, Choices: p.choices}
}

func newSteering() steering {
	return steering{pools: map[resources.PoolID]steeredPool{}, runtime: map[string]map[string]float64{}}
}

// Steer publishes the steering of a pool, or withdraws it if s is nil.
func (p *Publisher) Steer(id resources.PoolID, s *resources.Steering) {
	p.mu.Lock()
	defer p.unlock()
	switch pool, isKnown := p.steering.pools[id]; {
	case p.steering.stopped:
		return
	case s != nil:
		p.steering.pools[id] = steeredPool{choices: s.Choices}
	case !isKnown || !pool.withdrawnAt.IsZero():
		return
	default:
		p.steering.pools[id] = steeredPool{withdrawnAt: time.Now()}
		s = &resources.Steering{Bias: resources.DefaultBias}
	}
	if p.steering.runtime[id.Namespace] == nil {
		p.steering.runtime[id.Namespace] = map[string]float64{}
	}
	p.publishLocked(p.compiler.SetSteering(p.o.Directory, id, s))
}

// StopSteering permanently restores even weights, because nothing will correct them once the agent has stopped. It
// also publishes delayed endpoints, and reports whether anything changed.
func (p *Publisher) StopSteering() (changed bool) {
	p.mu.Lock()
	defer p.unlock()
	p.steering.stopped = true
	held := p.pacer.stop()
	p.o.Server.Publish(held)
	changed = !held.Empty()
	for id, pool := range p.steering.pools {
		if pool.withdrawnAt.IsZero() {
			p.publishLocked(p.compiler.SetSteering(p.o.Directory, id, pool.afterStop()))
			changed = true
		}
	}
	return changed
}

// expireSteering forgets the pools whose steering was withdrawn long ago.
func (p *Publisher) expireSteering(now time.Time) {
	p.mu.Lock()
	defer p.unlock()
	isSteered := map[string]bool{}
	for id, pool := range p.steering.pools {
		if pool.withdrawnAt.IsZero() || now.Sub(pool.withdrawnAt) < steeringRetention {
			isSteered[id.Namespace] = true
			continue
		}
		delete(p.steering.pools, id)
		p.publishLocked(p.compiler.SetSteering(p.o.Directory, id, nil))
	}
	maps.DeleteFunc(p.steering.runtime, func(namespace string, _ map[string]float64) bool { return !isSteered[namespace] })
}

// publishSteeringRuntimeLocked publishes the runtime values that must precede the endpoints of an update.
func (p *Publisher) publishSteeringRuntimeLocked(u xds.Update) {
	if !slices.ContainsFunc(u.Set, func(r *xds.Resource) bool { return r.Type == xds.Endpoint }) {
		return
	}
	for namespace, old := range p.steering.runtime {
		values := p.compiler.SteeringRuntime(namespace)
		if maps.Equal(values, old) {
			continue
		}
		p.steering.runtime[namespace] = values
		for pod := range p.sidecars {
			if strings.HasPrefix(pod, namespace+"/") {
				p.publishRuntimeLocked(pod)
			}
		}
	}
}
