package collect

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// followUpDelays are the first delays between queries of a port without a result. Later delays are verifyInterval.
var followUpDelays = [...]time.Duration{10 * time.Second, 2 * time.Minute}

// followUp tracks the queries of one port without a result. The zero value is due immediately.
type followUp struct {
	queries int
	next    time.Time
	unsure  bool // the last result needs to be confirmed
}

// followUpPorts returns the pod's tentative and silent ports that have no result. If forced is set, it adds the
// tentative ports that turned out not to be gRPC.
func (c *Collector) followUpPorts(o *nodecache.Owner, pod nodecache.PodView, forced bool) []uint16 {
	ports := slices.DeleteFunc(c.tentativePorts(pod), func(port uint16) bool {
		state := o.PortState(pod.Pod, port)
		return state.IsGRPC() || state != "" && state != nodecache.PortSilent && !forced
	})
	if o.Info == nil || len(o.Info.Silent) == 0 {
		return ports
	}
	for _, port := range pod.DialPorts() {
		if o.PortState(pod.Pod, port) == nodecache.PortSilent {
			ports = append(ports, port)
		}
	}
	return ports
}

// tentativePorts returns the pod's tentative ports, except those that strict mode closes to this agent.
func (c *Collector) tentativePorts(pod nodecache.PodView) []uint16 {
	return slices.DeleteFunc(pod.TentativePorts(), func(port uint16) bool {
		return pod.Node != c.node && pod.RefusesPlaintext(port)
	})
}

// nextFollowUpLocked returns when the owner's next follow-up is due, and false if it needs none. c.mu must be held.
func (c *Collector) nextFollowUpLocked(o *nodecache.Owner, pods []nodecache.PodView) (due time.Time, ok bool) {
	for _, pod := range pods {
		for _, port := range c.followUpPorts(o, pod, false) {
			if next := c.ownerLocked(o.Key).followUps[port].next; !ok || next.Before(due) {
				due, ok = next, true
			}
		}
	}
	return due, ok
}

// followUp queries one pod on the ports that are due, and adds the results to the owner's info. A port that does not
// respond is no failure, because it may be something other than gRPC. The report is empty if no port was due.
func (c *Collector) followUp(ctx context.Context, o *nodecache.Owner, pods []nodecache.PodView, forced bool) Report {
	for _, pod := range c.sortForVerify(o.Key, pods) {
		ports := slices.DeleteFunc(c.followUpPorts(o, pod, forced), func(port uint16) bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			return !forced && time.Now().Before(c.ownerLocked(o.Key).followUps[port].next)
		})
		if len(ports) == 0 {
			continue
		}
		c.logBegin(o)
		answer := podPorts{pod: pod.Pod}
		for _, port := range ports {
			if _, ok := c.currentPod(o.Key, pod.Pod); !ok {
				c.metrics.staleTargets.Inc()
				c.recordFollowUp(ownerPort{o.Key, port}, &Result{}, ErrNotAsked)
				return Report{Result: resultStaleTarget}
			}
			r, _, err := c.queryPort(ctx, ownerPort{o.Key, port}, pod.Addr)
			if ctx.Err() != nil {
				return Report{Result: resultAbandoned}
			}
			if c.recordFollowUp(ownerPort{o.Key, port}, &r, err) {
				answer.ports = append(answer.ports, r.PortInfo)
			}
		}
		return c.commitFollowUp(o, answer)
	}
	return Report{}
}

// recordFollowUp schedules the port's next follow-up, and reports whether the result is valid.
func (c *Collector) recordFollowUp(p ownerPort, r *Result, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	followUps := c.ownerLocked(p.owner).followUps
	last, delay := followUps[p.port], verifyInterval
	failure, _ := errors.AsType[*Failure](err)
	if last.queries < len(followUpDelays) && (failure == nil || !failure.isOverload()) {
		delay = followUpDelays[last.queries]
	}
	followUps[p.port] = followUp{queries: last.queries + 1, next: time.Now().Add(jitter(delay)), unsure: r.Unsure}
	return err == nil && (!r.Unsure || last.unsure)
}

// commitFollowUp adds a pod's results to the owner's info. It commits even without results, because other agents wait
// for a first info.
func (c *Collector) commitFollowUp(o *nodecache.Owner, answer podPorts) Report {
	silent := c.silentPorts(o.Key, 1)
	_, info := c.updateInfo(o, func(o *nodecache.Owner) *nodecache.Info {
		if !o.Knowledge.IsFinal() {
			return nil // a port was marked in the meantime, and an info would end its collection
		}
		return addResults(o.Info, answer, silent, time.Now())
	})
	if info == nil {
		return Report{Result: resultStaleTarget}
	}
	return reportOf(info)
}

// addResults returns old, which may be nil, with a pod's results for additional ports.
func addResults(old *nodecache.Info, answer podPorts, silent []uint16, now time.Time) *nodecache.Info {
	info := nodecache.Info{Pod: answer.pod.String()}
	if old != nil {
		info = *old
	} else if answer.pod.Images != "" {
		info.Images = []string{answer.pod.Images}
	}
	info.Origin, info.Collected, info.Silent = nodecache.OriginSelf, now, silent
	info.Variants = slices.Clone(info.Variants)
	if v := info.Variant(answer.pod); v != nil {
		v.Ports = addUnansweredPorts(v.Ports, answer.ports)
	} else {
		info.Ports = addUnansweredPorts(info.Ports, answer.ports)
	}
	return &info
}
