package tlsstatus

import (
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// activePeriod is how long after its last packet a plaintext connection between mTLS pods counts as open.
const activePeriod = time.Minute

// plaintextCaller is a record of the kernel, with its explanation.
type plaintextCaller struct {
	kernel.PlaintextCaller
	server  nodecache.PodView
	from    *nodecache.Pod   // nil if the address is no pod's
	isGone  bool             // from has exited
	dialers []*nodecache.Pod // see [Sources.dialersOf]
	// canUseTLS is set if neither pod has an obstacle.
	canUseTLS bool
	// step is zero if the caller no longer matters. Unless it changes the server, it names only the caller's namespace.
	step mtls.Step
}

// lacksTLS reports whether the caller is a pod that cannot use mTLS for as long as it runs.
func (c *plaintextCaller) lacksTLS() bool {
	return c.from != nil && c.from.TLS == nodecache.TLSDisabled
}

func (c *plaintextCaller) name() string {
	if c.from == nil {
		return c.From.String()
	}
	return c.from.String()
}

// describeDialers links the address to the pods that have dialed the host port. It returns "" if there are none.
func (c *plaintextCaller) describeDialers() string {
	if len(c.dialers) == 0 {
		return ""
	}
	var names []string
	for _, pod := range c.dialers {
		names = append(names, pod.String())
	}
	return "the host port was dialed by " + format.Abbreviate(names)
}

func (c *plaintextCaller) describe() mtls.Plaintext {
	p := mtls.Plaintext{
		Caller: c.name(), Port: c.Port, Last: c.Last, Refused: c.Refused,
		Cause: c.step.Cause, Fix: c.step.Advice(),
	}
	if len(c.dialers) > 0 {
		p.Cause += " (" + c.describeDialers() + ")"
	}
	return p
}

// describedStep returns the step with the traffic that needs it.
func (c *plaintextCaller) describedStep() mtls.Step {
	step := c.step
	from := c.name()
	if c.from != nil {
		from = c.from.Namespace + "/" + workloadOf(c.from)
	} else if len(c.dialers) > 0 {
		from += " (" + c.describeDialers() + ")"
	}
	step.Rejected = []string{
		fmt.Sprintf("connections from %s to port %d of %s/%s", from, c.Port, c.server.Namespace, workloadOf(c.server.Pod)),
	}
	return step
}

func (s Sources) addCallers(row *mtls.PodStatus, pod nodecache.PodView, callers []kernel.PlaintextCaller) {
	for _, c := range callers {
		if c.Pod.UID != pod.UID {
			continue
		}
		found := s.explainCaller(c, pod)
		isNowEncrypted := found.canUseTLS && time.Since(c.Last) > activePeriod
		if found.step.Cause == "" || isNowEncrypted {
			continue
		}
		row.PlaintextFrom = append(row.PlaintextFrom, found.describe())
		addStep(row, found.describedStep())
	}
}

// explainCaller finds the pod behind a record, and what keeps it from using mTLS to the server.
func (s Sources) explainCaller(c kernel.PlaintextCaller, server nodecache.PodView) plaintextCaller {
	found := plaintextCaller{PlaintextCaller: c, server: server}
	hostPort, isPublished := s.hostPortOf(server.Pod, c.Port)
	if from := s.Store.At(c.From); from != nil && from.Created.Before(c.Last) {
		found.from = &from.Pod
		found.step = s.findStep(found.from, server, c.Port)
		switch {
		case isPublished: // nothing else is sure to help, because the caller may use the host port
			published := hostPortStep(server.Pod, hostPort)
			if found.lacksTLS() {
				published.Cause = s.enableStep(found.from, "the caller").Cause + ", and " + published.Cause
			}
			found.step = published
		case found.step.Cause == "":
			found.canUseTLS = true
			found.step = s.unencryptedStep(found.from, server, c.Port)
		}
		return found
	}
	former, isCertain := s.Store.FormerlyAt(c.From, c.Last)
	switch {
	case former != nil:
		found.from = former
		found.isGone = true
		found.step = s.successorStep(former, server, c.Port)
	case s.Store.At(c.From) != nil: // a newer pod has the address, so the caller was a pod too
	case isPublished:
		found.dialers = s.dialersOf(server.Pod, hostPort)
		found.step = hostPortStep(server.Pod, hostPort)
	default:
		found.step = s.addressStep(c, server.Pod, isCertain)
	}
	return found
}

// unencryptedStep returns the step for a caller that sends plaintext although it can use mTLS to the server.
func (s Sources) unencryptedStep(caller *nodecache.Pod, server nodecache.PodView, port uint16) mtls.Step {
	for _, endpoint := range server.Endpoints {
		service := s.Directory.Service(endpoint.Service.Key())
		if service == nil || service.Headless || s.isProxied(server, port) || !slices.Contains(endpoint.Service.Ports, port) {
			continue
		}
		for _, e := range service.Endpoints {
			if other := s.Store.WithUID(e.Endpoint.Pod); other != nil && needsPlaintext(other) {
				step := s.enableStep(&other.Pod, "its pod "+other.Name)
				step.Cause = "connections to Service " + endpoint.Service.Name + " are not tunneled, since " + step.Cause
				return step
			}
		}
	}
	step := reconnectStep(caller)
	if server.RequiresHTTP(port) {
		step.Cause += ", or the connection was not HTTP, which this port requires"
	}
	return step
}

// explainForSuccessor applies a record of a replaced server to a current pod of its workload. It returns false unless
// the caller lacks mTLS, because the new pod may have resolved any other cause.
func (s Sources) explainForSuccessor(c kernel.PlaintextCaller) (plaintextCaller, bool) {
	pods := s.Store.OfWorkload(c.Pod.Workload)
	i := slices.IndexFunc(pods, func(r *kube.Record) bool {
		return r.TLS != nodecache.TLSDisabled && isRunning(r) && !r.IsTerminating() && !slices.Contains(r.PlaintextPorts, c.Port)
	})
	if i < 0 {
		return plaintextCaller{}, false
	}
	found := s.explainCaller(c, s.view(&pods[i].Pod))
	return found, found.lacksTLS() && found.step.Cause != ""
}

// findStep returns what a caller needs in order to use mTLS to a pod's port, or the zero value.
func (s Sources) findStep(caller *nodecache.Pod, server nodecache.PodView, port uint16) mtls.Step {
	isProxied := s.isProxied(server, port)
	o := findObstacle(caller, server, port, isProxied)
	var ofPort Obstacle
	if !isProxied {
		ofPort = PortObstacle(server, port)
	}
	switch {
	case o.Cause == "":
		return mtls.Step{}
	case o == ofPort:
		return newStep(mtls.Repair, server.Pod, o.Cause, o.Fix)
	case caller.TLS != nodecache.TLSDisabled:
		return newStep(mtls.Repair, caller, o.Cause, o.Fix)
	}
	step := s.enableStep(caller, "the caller")
	switch {
	case step.Action == mtls.Repair:
		return openPortStep(server.Pod, port, step.Cause, step.Fix)
	case server.TLS != nodecache.TLSDisabled && ofPort.Cause != "" && !server.RequiresHTTP(port):
		return openPortStep(server.Pod, port, step.Cause+", and "+ofPort.Cause, "enable mTLS for the caller and "+ofPort.Fix)
	}
	return step
}
