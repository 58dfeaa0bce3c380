package numbering

import "github.com/fingerpost/fingerpost/internal/budget/fairshare"

// privilegedShare is the fraction of a table in which a namespace's Services take precedence over the pods of other
// namespaces. Without it, a cluster with very many pods would lose Services of its larger namespaces.
const privilegedShare = 8

// group is the Services or the pods of a namespace.
type group struct {
	namespace string
	isService bool
}

// shares decides which destinations give way in a full table.
type shares struct {
	privileged     int // Service destinations per namespace
	services, pods fairshare.Usage
	// contested counts the pods, and the Services beyond the privileged number. Namespaces get equal shares of these.
	contested fairshare.Usage
	// largest is the namespace with the most contested destinations, unless isStale is set.
	largest string
	isStale bool
}

func newShares(limit int) shares {
	return shares{
		privileged: limit / privilegedShare,
		services:   fairshare.Usage{},
		pods:       fairshare.Usage{},
		contested:  fairshare.Usage{},
	}
}

// add changes the number of a group's destinations in use by n, which may be negative.
func (s *shares) add(g group, n int) {
	if g.isService {
		s.services.Add(g.namespace, n)
	} else {
		s.pods.Add(g.namespace, n)
	}
	contested := s.pods[g.namespace] + max(s.services[g.namespace]-s.privileged, 0)
	s.contested.Add(g.namespace, contested-s.contested[g.namespace])
	s.isStale = true
}

// giver returns the group that must give a place to a destination of the taker, or false if the taker must wait.
func (s *shares) giver(taker group) (group, bool) {
	if s.isStale {
		s.largest, _ = s.contested.Largest()
		s.isStale = false
	}
	most := s.contested[s.largest]
	isPrivileged := taker.isService && s.services[taker.namespace] < s.privileged
	if isPrivileged && most > 0 || most > s.contested[taker.namespace]+1 {
		return group{namespace: s.largest, isService: s.pods[s.largest] == 0}, true
	}
	return group{namespace: taker.namespace}, taker.isService && s.pods[taker.namespace] > 0
}
