package kube

import (
	"cmp"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// regionCounts counts pods by their zone and region labels. Anyone who can create pods can forge these labels, so a
// zone's region is decided by majority.
type regionCounts map[podrecord.Topology]int

func (c regionCounts) add(r *podrecord.Pod, n int) {
	t := r.Topology()
	if t.Zone == "" || t.Region == "" {
		return
	}
	if c[t] += n; c[t] == 0 {
		delete(c, t)
	}
}

// regions returns the region of each zone. Ties go to the first region by name.
func (c regionCounts) regions() map[string]string {
	regions := map[string]string{}
	for t := range c {
		old, known := regions[t.Zone]
		if !known || cmp.Or(cmp.Compare(c[t], c[podrecord.Topology{Zone: t.Zone, Region: old}]), cmp.Compare(old, t.Region)) > 0 {
			regions[t.Zone] = t.Region
		}
	}
	return regions
}

// PlaceRevision returns a number that changes whenever [Store.Place] may have changed. It does not track changes in the
// directory.
func (s *Store) PlaceRevision() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.placeRevision
}

// Place returns the zone and region of the local node. It uses the Node object if a file provides one, then the labels
// of the node's pods, then EndpointSlices. It iterates over all pods on the node.
func (s *Store) Place() nodecache.NodeLocation {
	s.mu.RLock()
	local, regions := s.localTopology, s.regions.regions()
	zones := map[string]int{} // number of pods
	var unlabelled []string   // UIDs
	for r := range s.pods.ByNode(s.node) {
		if r.Zone != "" {
			zones[r.Zone]++
		} else {
			unlabelled = append(unlabelled, r.UID)
		}
	}
	s.mu.RUnlock()
	if local.Zone == "" {
		for _, uid := range unlabelled {
			if zone := s.dir.ZoneOf(uid); zone != "" {
				zones[zone]++
			}
		}
		for zone, n := range zones {
			if best := zones[local.Zone]; n > best || n == best && zone < local.Zone {
				local.Zone = zone
			}
		}
	}
	place := nodecache.NodeLocation{Zone: local.Zone, Region: cmp.Or(local.Region, regions[local.Zone])}
	for zone, region := range regions {
		if region == place.Region {
			place.Near = append(place.Near, zone)
		}
	}
	slices.Sort(place.Near)
	return place
}

func (s *Store) setLocalTopology(t podrecord.Topology) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.mu.Lock()
	s.localTopology = t
	s.placeRevision++
	s.mu.Unlock()
}
