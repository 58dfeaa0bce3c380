//go:build integration

package headless_test

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/test/e2e/internal/clusterdns"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// dns is the cluster's DNS. Clients with a sidecar have their own server, so that a test can follow their lookups. Names
// have no namespace.
type dns struct {
	suffix                  string
	forControls, forClients string // paths of resolv.conf

	// mu guards the fields below.
	mu       sync.Mutex
	records  map[string][]string
	aliases  map[string]alias
	watchers map[string]func(addresses []string)
}

// alias is another name with the same records. It begins with the result of an earlier lookup.
type alias struct {
	name    string
	first   []string
	created time.Time
}

func newDNS(t *testing.T, node *testbed.TLSNode) *dns {
	d := &dns{
		suffix:   "." + node.API.NS + ".svc.cluster.local.",
		records:  map[string][]string{},
		aliases:  map[string]alias{},
		watchers: map[string]func([]string){},
	}
	network := strings.TrimSuffix(node.Address, "1")
	d.forControls = clusterdns.Serve(t, node.Network, network+"53", node.API.NS, d.lookUp)
	d.forClients = clusterdns.Serve(t, node.Network, network+"54", node.API.NS, d.lookUpAndReport)
	return d
}

func (d *dns) resolvConf(p path) string {
	if p == direct {
		return d.forControls
	}
	return d.forClients
}

func (d *dns) update(records map[string][]string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.Copy(d.records, records)
}

// watch reports each query for a name by a client with a sidecar.
func (d *dns) watch(name string, report func(addresses []string)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.watchers[name] = report
}

// addAlias returns a prefix that turns a name into an alias. Its first lookup returns these addresses. If there are none,
// so do all others.
func (d *dns) addAlias(name string, first []string) (prefix string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	prefix = fmt.Sprintf("alias%d.", len(d.aliases))
	d.aliases[prefix+name] = alias{name: name, first: first, created: time.Now()}
	return prefix
}

func (d *dns) lookUp(name string) []string {
	name = strings.TrimSuffix(name, d.suffix)
	d.mu.Lock()
	defer d.mu.Unlock()
	a, isAlias := d.aliases[name]
	switch {
	case !isAlias:
		return d.records[name]
	case len(a.first) == 0 || time.Since(a.created) < time.Second:
		return a.first
	}
	return d.records[a.name]
}

func (d *dns) lookUpAndReport(name string) []string {
	addresses := d.lookUp(name)
	d.mu.Lock()
	report := d.watchers[strings.TrimSuffix(name, d.suffix)]
	d.mu.Unlock()
	if report != nil {
		report(addresses)
	}
	return addresses
}
