package podrelay

import (
	"cmp"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// voterCount is the number of relays that an agent follows.
const voterCount = 3

// Changes holds new or updated pods, and the names of deleted pods.
type Changes struct {
	Pods    []*podrecord.Pod
	Deleted []nodecache.Name
}

// add records a pod's new state. A nil pod means a deletion.
func (c *Changes) add(name nodecache.Name, pod *podrecord.Pod) {
	if pod == nil {
		c.Deleted = append(c.Deleted, name)
	} else {
		c.Pods = append(c.Pods, pod)
	}
}

// ballot holds each voter's version of one pod, or nil if the voter has no such pod. Equal versions share a pointer.
type ballot struct {
	votes   [voterCount]*podrecord.Pod
	decided *podrecord.Pod // the last version on which two voters agreed
}

// majority determines each pod's state from the relays' votes. Its zero value has no voters.
type majority struct {
	isVoting  [voterCount]bool
	ballots   map[nodecache.Name]ballot
	undecided int // ballots without two equal votes
}

// winner returns the version on which two voters agree, or false if there is none.
func (m *majority) winner(b *ballot) (*podrecord.Pod, bool) {
	for i := range voterCount {
		if j := (i + 1) % voterCount; m.isVoting[i] && m.isVoting[j] && b.votes[i] == b.votes[j] {
			return b.votes[i], true
		}
	}
	return nil, false
}

func (b *ballot) setVote(voter int, pod *podrecord.Pod) {
	for _, known := range [...]*podrecord.Pod{b.decided, b.votes[0], b.votes[1], b.votes[2]} {
		if pod != nil && known != nil && known.IsEqual(pod) {
			pod = known
			break
		}
	}
	b.votes[voter] = pod
}

// decide stores the ballot, and reports whether the decision has changed.
func (m *majority) decide(name nodecache.Name, b ballot) (changed bool) {
	pod, ok := m.winner(&b)
	if ok {
		changed, b.decided = pod != b.decided, pod
	}
	if b == (ballot{}) {
		delete(m.ballots, name)
		return changed
	}
	if !ok {
		m.undecided++
	}
	m.ballots[name] = b
	return changed
}

// update applies the changes of a voter, and returns the names whose decision has changed.
func (m *majority) update(voter int, c Changes) (changed []nodecache.Name) {
	vote := func(name nodecache.Name, pod *podrecord.Pod) {
		b, exists := m.ballots[name]
		if _, ok := m.winner(&b); exists && !ok {
			m.undecided--
		}
		b.setVote(voter, pod)
		if m.decide(name, b) {
			changed = append(changed, name)
		}
	}
	for _, p := range c.Pods {
		vote(p.Key(), p)
	}
	for _, name := range c.Deleted {
		vote(name, nil)
	}
	return changed
}

// addVoter adds a voter with all its pods, and returns the names whose decision has changed.
func (m *majority) addVoter(voter int, pods []*podrecord.Pod) []nodecache.Name {
	if m.ballots == nil {
		m.ballots = make(map[nodecache.Name]ballot, len(pods))
	}
	for _, p := range pods {
		b := m.ballots[p.Key()]
		b.setVote(voter, p)
		m.ballots[p.Key()] = b
	}
	m.isVoting[voter], m.undecided = true, 0
	var changed []nodecache.Name
	for name, b := range m.ballots {
		if m.decide(name, b) {
			changed = append(changed, name)
		}
	}
	return changed
}

// removeVoter removes a voter's votes. Existing decisions are kept.
func (m *majority) removeVoter(voter int) {
	m.isVoting[voter], m.undecided = false, 0
	for name, b := range m.ballots {
		b.votes[voter] = nil
		m.decide(name, b)
	}
}

// isCurrent reports whether the decisions track the cluster. Three voters all disagree on a pod only while it is
// changing. If only two voters remain and they disagree, one may be permanently wrong.
func (m *majority) isCurrent() bool {
	_, hasTwo := m.winner(&ballot{})
	return m.isVoting == [voterCount]bool{true, true, true} || hasTwo && m.undecided == 0
}

// lostVote is a vote against the two other voters.
type lostVote struct {
	voter int
	name  nodecache.Name
	pod   *podrecord.Pod
}

// lostVotes returns the votes that differ from two others.
func (m *majority) lostVotes() map[lostVote]bool {
	lost := map[lostVote]bool{}
	for name, b := range m.ballots {
		winner, ok := m.winner(&b)
		for voter, pod := range b.votes {
			if ok && m.isVoting[voter] && pod != winner {
				lost[lostVote{voter, name, pod}] = true
			}
		}
	}
	return lost
}

// likelyPods returns the pods that another relay probably has.
func (m *majority) likelyPods() []*podrecord.Pod {
	pods := make([]*podrecord.Pod, 0, len(m.ballots))
	for _, b := range m.ballots {
		pod, ok := m.winner(&b)
		if !ok {
			pod = cmp.Or(cmp.Or(b.votes[:]...), b.decided)
		}
		if pod != nil {
			pods = append(pods, pod)
		}
	}
	return pods
}
