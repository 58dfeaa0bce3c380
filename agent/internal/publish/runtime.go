package publish

import (
	"strings"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// SetTap sets whether the sidecar of a pod (NAMESPACE/NAME) reports every call or only failed ones. A connected sidecar
// is updated immediately; otherwise the setting applies when it connects.
func (p *Publisher) SetTap(pod string, on bool) {
	p.mu.Lock()
	defer p.unlock()
	if p.taps[pod] == on {
		return
	}
	if on {
		p.taps[pod] = true
	} else {
		delete(p.taps, pod)
	}
	if p.sidecars[pod] > 0 {
		p.publishRuntimeLocked(pod)
	}
}

// SetSampling sets the percentage of successful calls that the sidecar of a pod (NAMESPACE/NAME) reports while it is not
// tapped. The default is 0.
func (p *Publisher) SetSampling(pod string, percent int) {
	p.mu.Lock()
	defer p.unlock()
	if p.sampling[pod] = percent; percent == 0 {
		delete(p.sampling, pod)
	}
	if p.sidecars[pod] > 0 && !p.taps[pod] {
		p.publishRuntimeLocked(pod)
	}
}

// addRuntime publishes a client's runtime values, so that a starting Envoy does not wait for them. The returned
// function removes them once the client's last stream has ended.
func (p *Publisher) addRuntime(client *resources.Client) (remove func()) {
	pod := client.Namespace + "/" + client.Pod
	p.mu.Lock()
	defer p.unlock()
	if p.sidecars[pod]++; p.sidecars[pod] == 1 {
		p.publishRuntimeLocked(pod)
	}
	return func() {
		p.mu.Lock()
		defer p.unlock()
		if p.sidecars[pod]--; p.sidecars[pod] == 0 {
			delete(p.sidecars, pod)
			p.publishLocked(xds.Update{Remove: []xds.ID{resources.RuntimeID(client.Namespace, client.Pod)}})
		}
	}
}

func (p *Publisher) publishRuntimeLocked(pod string) {
	namespace, name, _ := strings.Cut(pod, "/")
	percent := p.sampling[pod]
	if p.taps[pod] {
		percent = 100
	}
	r, err := resources.SidecarRuntime(namespace, name, percent, p.logsTunnelsLocked(pod))
	if err != nil {
		p.reportInvalid(resources.RuntimeID(namespace, name), err)
		return
	}
	p.publishLocked(xds.Update{Set: []*xds.Resource{r}})
}
