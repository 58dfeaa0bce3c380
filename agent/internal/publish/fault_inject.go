//go:build faults

package publish

import (
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/xds"
)

// faultsEnv points to a file with one cluster name per line. While a name is listed, the agent publishes a version of
// that cluster that passes its own validation but that Envoy rejects.
const faultsEnv = "FINGERPOST_TEST_FAULTS"

// otherListenersEnv, if set, makes every listener differ from its definition, as it may in another release.
const otherListenersEnv = "FINGERPOST_TEST_OTHER_LISTENERS"

func faultFromEnvironment() fault {
	if os.Getenv(otherListenersEnv) != "" {
		return changeListeners
	}
	path := os.Getenv(faultsEnv)
	if path == "" {
		return nil
	}
	f := &faultInjector{path: path, valid: map[xds.ID]*xds.Resource{}}
	f.invalid = f.read()
	return func(p *Publisher, u xds.Update) xds.Update {
		f.once.Do(func() { go f.watchFile(p) })
		return f.inject(u)
	}
}

// changeListeners changes a field that Envoy cannot update in place.
func changeListeners(_ *Publisher, u xds.Update) xds.Update {
	for i, r := range u.Set {
		if r.Type != xds.Listener || r.Keep == nil {
			continue
		}
		var l listenerv3.Listener
		if err := r.Body.UnmarshalTo(&l); err != nil {
			panic(err)
		}
		l.PerConnectionBufferLimitBytes = wrapperspb.UInt32(123_456)
		changed, err := xds.NewResource(r.ID, &l)
		if err != nil {
			panic(err)
		}
		u.Set[i] = changed.KeptWhile(*r.Keep)
	}
	return u
}

// faultInjector is guarded by Publisher.mu.
type faultInjector struct {
	path    string
	once    sync.Once
	valid   map[xds.ID]*xds.Resource
	invalid []string // only watchFile updates it, because it must republish after each change
}

func (f *faultInjector) read() []string {
	text, _ := os.ReadFile(f.path) // without the file there are no faults
	return strings.Fields(string(text))
}

func (f *faultInjector) inject(u xds.Update) xds.Update {
	for i, r := range u.Set {
		if r.Type == xds.Cluster {
			f.valid[r.ID] = r
			u.Set[i] = f.withFault(r)
		}
	}
	return u
}

// withFault returns the cluster, broken if it is listed in the file. Envoy rejects an EDS cluster without an EDS
// config.
func (f *faultInjector) withFault(r *xds.Resource) *xds.Resource {
	if !slices.Contains(f.invalid, r.Name) {
		return r
	}
	var c clusterv3.Cluster
	if err := r.Body.UnmarshalTo(&c); err != nil {
		panic(err)
	}
	c.EdsClusterConfig = nil
	invalid, err := xds.NewResource(r.ID, &c)
	if err != nil {
		panic(err)
	}
	return invalid
}

// watchFile republishes the clusters whenever the file changes.
func (f *faultInjector) watchFile(p *Publisher) {
	for range time.Tick(20 * time.Millisecond) {
		p.mu.Lock()
		if names := f.read(); !slices.Equal(names, f.invalid) {
			f.invalid = names
			var u xds.Update
			for _, r := range f.valid {
				u.Set = append(u.Set, f.withFault(r))
			}
			p.o.Server.Publish(u)
		}
		p.unlock()
	}
}
