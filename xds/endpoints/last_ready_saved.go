package endpoints

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// maxSavedPods bounds the state file. Open connections keep working with a part of a large Service's pods.
const maxSavedPods = 100

// SavedPods is a [LastReady] in the agent's state file.
type SavedPods struct {
	Namespace   string     `json:"namespace,omitzero"`
	Service     string     `json:"service,omitzero"`
	IsSplit     bool       `json:"split,omitzero"`
	HasAffinity bool       `json:"affinity,omitzero"`
	KeptSince   time.Time  `json:"keptSince,omitzero"`
	Pods        []SavedPod `json:"pods"`
}

// SavedPod is an endpoint that is ready, or was.
type SavedPod struct {
	UID        string         `json:"uid,omitzero"` // empty if the endpoint has no pod
	Addr       netip.AddrPort `json:"address"`
	OtherAddr  netip.Addr     `json:"otherAddress,omitzero"`
	Node       string         `json:"node,omitzero"`
	Zone       string         `json:"zone,omitzero"`
	HashKey    string         `json:"hashKey,omitzero"`
	Anywhere   bool           `json:"anywhere,omitzero"`
	ReadySince time.Time      `json:"readySince,omitzero"`
	ReadyUntil time.Time      `json:"readyUntil,omitzero"`
}

// Save returns the state for [SavedPods.Restore].
func (l *LastReady) Save() SavedPods {
	saved := SavedPods{
		Namespace:   l.service.Namespace,
		Service:     l.service.Name,
		IsSplit:     l.isSplit,
		HasAffinity: l.hasAffinity,
		KeptSince:   l.keptSince,
	}
	ids := slices.Sorted(maps.Keys(l.pods))
	for _, id := range ids[:min(len(ids), maxSavedPods)] {
		p := l.pods[id]
		saved.Pods = append(saved.Pods, SavedPod{
			UID:        p.Pod.UID,
			Addr:       p.Addr,
			OtherAddr:  p.OtherAddr,
			Node:       p.Node,
			Zone:       p.Zone,
			HashKey:    p.HashKey,
			Anywhere:   p.Anywhere,
			ReadySince: p.since,
			ReadyUntil: p.until,
		})
	}
	return saved
}

// Restore is the inverse of [LastReady.Save].
func (s SavedPods) Restore() LastReady {
	l := LastReady{
		service:     nodecache.Name{Namespace: s.Namespace, Name: s.Service},
		pods:        map[string]*readyPod{},
		isSplit:     s.IsSplit,
		hasAffinity: s.HasAffinity,
		keptSince:   s.KeptSince,
	}
	for _, p := range s.Pods {
		e := At(p.Addr)
		e.Pod.UID = p.UID
		e.OtherAddr = p.OtherAddr
		e.Node, e.Zone = p.Node, p.Zone
		e.HashKey, e.Anywhere = p.HashKey, p.Anywhere
		l.pods[e.ID()] = &readyPod{Endpoint: e, since: p.ReadySince, until: p.ReadyUntil}
	}
	return l
}

// Clone returns an independent copy, with the pods that [LastReady.Save] has room for.
func (l *LastReady) Clone() LastReady { return l.Save().Restore() }
