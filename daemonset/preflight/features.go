package preflight

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/health"
)

// featureStates has the nodes on which each kernel feature has each state, as their agents report it.
type featureStates struct {
	failed     map[health.Failure][]string
	others     map[health.Feature]componentStates
	tlsClients componentStates
}

func newFeatureStates() featureStates {
	f := featureStates{failed: map[health.Failure][]string{}, others: map[health.Feature]componentStates{}, tlsClients: componentStates{}}
	for _, feature := range health.Features {
		f.others[feature] = componentStates{}
	}
	return f
}

func (f featureStates) add(node string, s *agentStatus) {
	failures := s.Failed()
	for _, failure := range failures {
		f.failed[failure] = append(f.failed[failure], node)
	}
	for _, feature := range health.Features {
		if slices.ContainsFunc(failures, func(failure health.Failure) bool { return failure.Feature == feature }) {
			continue
		}
		state := s.State(string(feature))
		if feature == health.Strict && isDisabled(s.State(health.Redirect)) {
			state = health.Off(health.Disabled, "not asked for")
		}
		f.others[feature].add(node, state)
	}
}

// withoutFeature says what follows on a node where a feature is off, though nothing there has asked for it yet.
var withoutFeature = map[health.Feature]string{
	health.Identity: "the agents there trust the pod name that a client sends",
	health.Redirect: "sidecars there get only calls to 127.0.0.1:15001; other calls go directly to the Service",
	health.Strict:   "new strict pods will not become ready there",
}

// addFeatures adds what the agents have loaded into their kernels. A failure counts as missing.
func (r *Report) addFeatures(f featureStates) {
	byText := func(a, b health.Failure) int { return cmp.Compare(a.String(), b.String()) }
	for _, failure := range slices.SortedFunc(maps.Keys(f.failed), byText) {
		r.add(failure.Feature.Title(), Missing, "failed on "+describeNodes(f.failed[failure])+": "+failure.Message, failure.Fix)
	}
	for _, feature := range health.Features {
		r.addComponent(feature.Title(), f.others[feature], withoutFeature[feature])
	}
}

// LocalAgent adds what the agent of this machine has loaded into the kernel. status is its response to /status. It
// adds nothing if [Agents] has reached the agents of the cluster.
func LocalAgent(r *Report, status []byte) error {
	if r.has(health.Feature(health.Redirect).Title()) {
		return nil
	}
	var s agentStatus
	if err := json.Unmarshal(status, &s); err != nil {
		return err
	}
	features := newFeatureStates()
	features.add(cmp.Or(s.Node, r.Node), &s)
	r.addFeatures(features)
	return nil
}
