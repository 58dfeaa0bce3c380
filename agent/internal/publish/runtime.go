package publish

import (
	"strings"
	"time"

	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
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

// sampling selects the successful calls that a sidecar reports; see [Publisher.SetSampling].
type sampling struct {
	percent int
	slow    time.Duration
}

// SetSampling makes the sidecar of a pod (NAMESPACE/NAME) report a percentage of its successful calls, and all calls that
// take at least slow, in whole milliseconds. The defaults are 0, which selects no calls.
func (p *Publisher) SetSampling(pod string, percent int, slow time.Duration) {
	p.mu.Lock()
	defer p.unlock()
	if p.sampling[pod] = (sampling{percent, slow}); percent == 0 && slow == 0 {
		delete(p.sampling, pod)
	}
	if p.sidecars[pod] > 0 {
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
	values := map[string]*structpb.Value{}
	set := func(key string, value float64) { values[key] = structpb.NewNumberValue(value) }
	set(callstats.RuntimeTap, float64(p.sampling[pod].percent))
	if p.taps[pod] {
		set(callstats.RuntimeTap, 100)
	}
	if slow := float64(p.sampling[pod].slow.Milliseconds()); slow > 0 {
		set(callstats.RuntimeSlowFrom, slow)
		set(callstats.RuntimeFastUpTo, slow-1)
	}
	if p.logsTunnelsLocked(pod) {
		set(callstats.RuntimeTunnelLog, 100)
	}
	for key, value := range p.steering.runtime[namespace] {
		set(key, value)
	}
	id := resources.RuntimeID(namespace, name)
	r, err := xds.NewResource(id, &runtimev3.Runtime{Name: id.Name, Layer: &structpb.Struct{Fields: values}})
	if err != nil {
		p.reportInvalid(id, err)
		return
	}
	p.publishLocked(xds.Update{Set: []*xds.Resource{r}})
}
