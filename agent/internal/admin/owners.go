//go:build linux

package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// viewOwners returns the owners of the namespace in the parameter "only", or of all namespaces. With
// "unready=true", it includes the pods that receive no calls.
func (a *API) viewOwners(r *http.Request) ([]OwnerView, error) {
	namespace := r.FormValue("only")
	rows := []OwnerView{}
	for _, o := range a.Directory.Owners() {
		if namespace != "" && o.Workload.Namespace != namespace {
			continue
		}
		row := newOwnerView(o, a.Peering.OnlyNode())
		if x := a.Peering.Exchange(); x != nil {
			row.setPeer(o, x.Author(o.Key))
		}
		row.setChange(a.Watcher.Change(o.Key))
		rows = append(rows, row)
	}
	if r.FormValue(adminapi.UnreadyParam) == "true" {
		rows = a.addAbsentPods(rows, namespace)
	}
	return rows, nil
}

// addAbsentPods appends the pods that are absent from the directory to their owners' rows, and appends a row for each
// owner that has only such pods.
func (a *API) addAbsentPods(rows []OwnerView, namespace string) []OwnerView {
	index := map[string]int{}
	for i := range rows {
		index[rows[i].Key] = i
	}
	for _, p := range a.Store.AbsentPods() {
		if namespace != "" && p.Namespace != namespace {
			continue
		}
		i, ok := index[p.Owner.String()]
		if !ok {
			i, index[p.Owner.String()] = len(rows), len(rows)
			rows = append(rows, newOwnerView(&nodecache.Owner{Key: p.Owner, Name: p.OwnerName, Workload: p.Workload}, ""))
		}
		rows[i].Pods = append(rows[i].Pods, p.String())
	}
	return rows
}

// newOwnerView returns an owner's row. node is this agent's node if discovery is limited to it, and empty otherwise.
func newOwnerView(o *nodecache.Owner, node string) OwnerView {
	v := OwnerView{
		Key:       o.Key.String(),
		Namespace: o.Workload.Namespace,
		Name:      o.Name,
		Workload:  o.Workload.String(),
		Knowledge: o.Knowledge.String(),
		Origin:    string(o.Origin),
		Services:  append([]string{}, o.Services()...),
		Pods:      []string{},
		Reason:    format.Reason(o, node),
		Added:     []string{},
		Dropped:   []string{},
	}
	for _, p := range o.Pods {
		v.Pods = append(v.Pods, p.String())
	}
	for _, s := range o.Presumed {
		from := s.From.String()
		i := slices.IndexFunc(v.Presumed, func(in PresumedView) bool { return in.From == from })
		if i < 0 {
			i = len(v.Presumed)
			v.Presumed = append(v.Presumed, PresumedView{From: from})
		}
		v.Presumed[i].Services = append(v.Presumed[i].Services, s.Service)
	}
	if o.Info != nil {
		for i := range o.Info.Variants {
			v.Variants = append(v.Variants, newVariant(o, &o.Info.Variants[i]))
		}
	}
	return v
}

func newVariant(o *nodecache.Owner, variant *nodecache.Variant) VariantView {
	v := VariantView{Images: variant.Images, Pods: []string{}, Services: []string{}}
	for _, p := range o.Pods {
		if o.Info.Variant(p.Pod) == variant {
			v.Pods = append(v.Pods, p.String())
		}
	}
	for _, port := range variant.Ports {
		for _, s := range port.Services {
			v.Services = append(v.Services, s.Name)
		}
	}
	return v
}

// setPeer records the node whose agent discovered the services of o.
func (v *OwnerView) setPeer(o *nodecache.Owner, node string) {
	if o.Info != nil && o.Origin == nodecache.OriginPeer {
		v.Peer, v.Collected = node, utc(o.Info.Collected)
	}
}

// setChange records the differences from the previous revision.
func (v *OwnerView) setChange(c report.Change) {
	if len(c.Added)+len(c.Dropped) > 0 {
		v.Added, v.Dropped = append(v.Added, c.Added...), append(v.Dropped, c.Dropped...)
		v.Previous = c.Previous.String()
	}
}

// utc returns nil for the zero time.
func utc(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	t = t.UTC()
	return &t
}

// recollectTimeout is how long a request waits for rediscovery.
const recollectTimeout = 30 * time.Second

// serveRecollect immediately rediscovers the owners that match the form value "owner".
func (a *API) serveRecollect(r *http.Request) ([]Recollected, error) {
	ctx, cancel := context.WithTimeout(r.Context(), recollectTimeout)
	defer cancel()
	owners, err := a.Explainer.FindOwners(r.FormValue("owner"))
	if err != nil {
		return nil, err
	}
	rows := make([]Recollected, len(owners))
	var running sync.WaitGroup
	for i, o := range owners {
		running.Go(func() { rows[i] = a.recollect(ctx, o) })
	}
	running.Wait()
	return rows, nil
}

func (a *API) recollect(ctx context.Context, o *nodecache.Owner) Recollected {
	report, err := a.Collector.Recollect(ctx, o.Key)
	if now := a.Directory.Owner(o.Key); now != nil {
		o = now
	}
	switch {
	case errors.Is(err, collect.ErrNotAsked):
		report = collect.Report{Result: "failed", Detail: "this agent cannot query any of its pods"}
		if o.Reason != "" {
			report.Detail += ": " + o.Reason
		}
	case errors.Is(err, context.DeadlineExceeded):
		report = collect.Report{Result: "failed", Detail: fmt.Sprintf("no response within %s; discovery continues in the background", recollectTimeout)}
	case err != nil:
		report = collect.Report{Result: "failed", Detail: err.Error()}
	}
	return Recollected{Owner: newOwnerView(o, a.Peering.OnlyNode()), Report: report}
}
