//go:build integration

package nodemodel_test

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
)

var (
	ageSeeds  = flag.Uint64("age-seeds", 1, "number of histories in the age test")
	dayLength = flag.Duration("day", time.Minute, "idle virtual time between the events of two days; 24h takes about an hour")
)

// retention is the longest time for which anything but the [exceptions] outlives its subject: that of a number.
const retention = 26 * time.Hour

// exceptions lists the tables that may be larger in an old agent. docs/reference/limits.md describes the history.
var exceptions = map[string]string{
	"learn.Dependencies.workloads": "history: learned upstreams",
	"ads.stream.initialClusters":   "history: learned upstreams",
	"inbound.Log.servers":          "history: evidence for authz propose",
	"kube.formerPods.pods":         "history: the last deleted pods",
	"podrecord.Table.Slots":        reused,
	"podrecord.Table.free":         reused,
	"podrecord.index.head":         reused,
	"podrecord.index.next":         reused,
	"table.IDSet.words":            reused,
	"table.Table.slots":            reused,
	"table.Table.free":             reused,
	"table.Table.scopes":           reused,
	"table.Table.freeScopes":       reused,
}

const reused = "keeps its largest size, and reuses its free slots"

// slack covers copies and tombstones of current objects. Each kind of event happens more often than this.
const slack = 12

// life is a cluster with its generated history.
type life struct {
	*node
	rand     *rand.Rand
	tls      string
	day      int
	services []*fakecluster.Service // never deleted
	callers  []*caller              // the first never restarts
	previews []preview
}

// preview is a short-lived namespace.
type preview struct {
	service *fakecluster.Service
	caller  *caller
}

func (l *life) anyService() *fakecluster.Service { return l.services[l.rand.IntN(len(l.services))] }

// dailyEvents each happen on a percentage of the days.
var dailyEvents = []struct {
	percent int
	happen  func(*life)
}{
	{90, (*life).rollOut},
	{30, func(l *life) { l.runJob(fmt.Sprint("report-", 29979360+1440*l.day)) }},
	{10, func(l *life) { l.runJob(fmt.Sprint("migrate-v", l.day)) }},
	{30, (*life).addPreview},
	{35, (*life).deletePreview},
	{10, func(l *life) { l.anyService().Route() }},
	{10, func(l *life) { l.anyService().Unroute() }},
	{10, func(l *life) { l.anyService().Protect() }},
	{10, func(l *life) { l.anyService().Unprotect() }},
	{5, (*life).recreateService},
	{10, func(l *life) { l.replaceCaller(1) }},
}

func (l *life) rollOut() {
	s := l.anyService()
	s.RollOut(time.Duration(l.rand.IntN(2)) * step)
	for _, c := range l.callers {
		c.call(s)
	}
	l.callers[0].dialPod(s.Pods[0])
}

func (l *life) runJob(name string) {
	tls := []string{"", l.tls, strings.Replace(l.tls, mtls.Strict, mtls.Permissive, 1)}[l.rand.IntN(3)]
	c := l.addCaller("shop", "Job", name, tls)
	c.call(l.anyService())
	c.leave()
}

func (l *life) addPreview() {
	namespace := fmt.Sprint("pr-", l.day)
	l.cluster.Put("namespaces", "", namespace, nil)
	s := l.cluster.AddService(namespace, "cart", 2, withTLS(l.tls)).Protect()
	if l.rand.IntN(2) == 0 {
		s.Route()
	}
	c := l.addCaller(namespace, "ReplicaSet", "web-1", l.tls)
	c.call(s)
	c.call(l.anyService())
	l.callers[0].call(s)
	l.previews = append(l.previews, preview{s, c})
}

func (l *life) deletePreview() {
	if len(l.previews) == 0 {
		return
	}
	p := l.previews[0]
	p.caller.leave()
	p.service.Delete()
	l.cluster.Delete("namespaces", "", p.service.Namespace)
	l.previews = l.previews[1:]
}

// recreateService brings a name back, before or after its clusters have expired.
func (l *life) recreateService() {
	i := l.rand.IntN(len(l.services))
	old := l.services[i]
	old.Delete()
	time.Sleep(time.Duration(l.rand.IntN(12)) * time.Minute)
	l.services[i] = l.cluster.AddService(old.Namespace, old.Name, 2, withTLS(l.tls))
	l.callers[0].call(l.services[i])
}

func (l *life) replaceCaller(i int) {
	old := l.callers[i]
	l.callers[i] = l.addCaller(old.pod.Namespace, "ReplicaSet", fmt.Sprint("web-", l.day), l.tls)
	old.leave()
}

func (l *life) playYear() {
	for l.day = range 365 {
		for _, e := range dailyEvents {
			if l.rand.IntN(100) < e.percent {
				e.happen(l)
			}
		}
		for _, row := range l.agent.calls.Report().Rows {
			if row.Method == callstats.MethodOther || row.Callee.Workload == "" || strings.HasPrefix(row.Caller.Workload, "Job/report") {
				l.t.Fatalf("day %d: calls are counted as %v, %v, %s", l.day, row.Caller, row.Callee, row.Method)
			}
		}
		time.Sleep(*dayLength)
		for _, c := range l.callers {
			if l.day%30 == 0 {
				clear(c.totals) // Envoy evicts idle counters
			}
		}
	}
	for len(l.previews) > 0 {
		l.deletePreview()
	}
}

// callAll makes the calls that the old and the new node have in common.
func (l *life) callAll(callers []*caller) {
	for _, s := range l.services {
		for _, c := range callers {
			c.call(s)
		}
		callers[0].dialPod(s.Pods[0])
	}
}

// startControl starts a new node with the same cluster, pods and calls.
func (l *life) startControl() (n *node, callers []*caller) {
	n = startNode(l.t, l.cluster, smallMaps)
	for _, c := range l.callers {
		callers = append(callers, n.connect(c.pod))
	}
	l.callAll(callers)
	l.callAll(l.callers)
	return n, callers
}

// smallMaps fill up several times in a history.
var smallMaps = numbering.Limits{InUse: 128, Numbers: 256, Grace: 24 * time.Hour}

func TestOldNodeHoldsWhatANewNodeWould(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*ageSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			forEachMode(t, func(t *testing.T, tls string) { testAge(t, seed, tls) })
		})
	}
}

func testAge(t *testing.T, seed uint64, tls string) {
	l := &life{node: startNode(t, fakecluster.New(), smallMaps), rand: rand.New(rand.NewPCG(seed, 0)), tls: tls}
	for _, namespace := range []string{"shop", "team"} {
		l.cluster.Put("namespaces", "", namespace, nil)
		for _, name := range []string{"cart", "stock", "search"} {
			l.services = append(l.services, l.cluster.AddService(namespace, name, 2, withTLS(tls)))
		}
		l.callers = append(l.callers, l.addCaller(namespace, "ReplicaSet", "web-1", tls))
	}
	l.playYear()

	time.Sleep(7 * time.Minute)
	control, callers := l.startControl()
	for i, c := range callers {
		if diff := diffMaps(c.endpoints(), l.callers[i].endpoints()); diff != "" {
			t.Errorf("clusters of %s (-new +old):\n%s", c.pod.Name, diff)
		}
		c.stop()
	}
	if diff := diffMaps(control.callSeries(), l.callSeries()); diff != "" {
		t.Errorf("metric series (-new +old):\n%s", diff)
	}
	control.agent.stop()

	// The agent must watch each name that a sidecar has ever requested, until that sidecar exits.
	for i := range l.callers {
		l.replaceCaller(i)
	}
	time.Sleep(retention)
	control, _ = l.startControl()
	time.Sleep(11 * time.Minute)
	if diff := diffMaps(control.kernel.destinations(), l.kernel.destinations()); diff != "" {
		t.Errorf("eBPF maps (-new +old):\n%s", diff)
	}
	old, fresh := l.census(), control.census()
	for _, table := range slices.Sorted(maps.Keys(old)) {
		if old[table] > fresh[table]+slack && exceptions[table] == "" {
			t.Errorf("%s has %d entries, and %d on a new node", table, old[table], fresh[table])
		}
	}
	if len(fresh) < 100 {
		t.Errorf("the census found only %d tables", len(fresh))
	}
}

func (n *node) census() map[string]int {
	return takeCensus(append(n.agent.components, n.kernel.numbers, n.kernel.redirected, n.kernel.marks)...)
}

// callSeries returns the number of series of each call metric.
func (n *node) callSeries() map[string]int {
	families, err := n.agent.metrics.Gather()
	series := map[string]int{}
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "grpc_client") {
			series[f.GetName()] = len(f.GetMetric())
		}
	}
	if err != nil || len(series) == 0 {
		n.t.Fatalf("found no call metrics: %v", err)
	}
	return series
}

// diffMaps lists the entries that differ.
func diffMaps[V any](fresh, old map[string]V) string {
	var lines []string
	for sign, pair := range map[string][2]map[string]V{"-": {fresh, old}, "+": {old, fresh}} {
		for key, value := range pair[0] {
			if other, ok := pair[1][key]; !ok || !reflect.DeepEqual(value, other) {
				lines = append(lines, fmt.Sprintln(sign, key, value))
			}
		}
	}
	slices.Sort(lines)
	return strings.Join(lines[:min(len(lines), 20)], "")
}
