package report

import (
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// maxParents is the API's limit on entries in status.parents.
const maxParents = 32

// routeObject holds the route fields needed to write its status. Entries of other controllers are preserved verbatim.
type routeObject struct {
	Metadata struct {
		UID             string `json:"uid"`
		Generation      int64  `json:"generation"`
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Spec struct {
		ParentRefs []json.RawMessage `json:"parentRefs"`
	} `json:"spec"`
	Status struct {
		Parents []json.RawMessage `json:"parents"`
	} `json:"status"`
}

// entry is an element of status.parents. Its parentRef is copied from the spec.
type entry struct {
	ParentRef      json.RawMessage             `json:"parentRef"`
	ControllerName gatewayv1.GatewayController `json:"controllerName"`
	Conditions     []metav1.Condition          `json:"conditions"`
}

// mergeParents returns status.parents with the agents' entries replaced by wanted, along with the conditions that
// changed. parents is nil if nothing changed. o and r must have the same generation.
func mergeParents(o *routeObject, r *nodecache.Route, wanted []gateway.ParentStatus, now metav1.Time) (parents []json.RawMessage, changes []conditionChange, err error) {
	parents = []json.RawMessage{} // the API server rejects null
	var written []gateway.ParentStatus
	for _, raw := range o.Status.Parents {
		var e gatewayv1.RouteParentStatus
		if err := json.Unmarshal(raw, &e); err != nil || e.ControllerName != gateway.Controller {
			parents = append(parents, raw)
			continue
		}
		written = append(written, gateway.ParentStatus{Parent: gateway.ParentOf(r.Namespace, &e.ParentRef), Conditions: e.Conditions})
	}
	if gateway.StatusDigest(written) == gateway.StatusDigest(wanted) {
		return nil, nil, nil
	}
	if len(o.Spec.ParentRefs) != len(r.Parents) {
		return nil, nil, fmt.Errorf("%s %s has %d parents on the API server but %d in the cache for the same generation",
			r.Kind, r.Key(), len(o.Spec.ParentRefs), len(r.Parents))
	}
	for i, p := range r.Parents {
		at := slices.IndexFunc(wanted, func(s gateway.ParentStatus) bool { return s.Parent == p })
		if at < 0 || len(parents) == maxParents {
			continue
		}
		var before []metav1.Condition
		if j := slices.IndexFunc(written, func(s gateway.ParentStatus) bool { return s.Parent == p }); j >= 0 {
			before = written[j].Conditions
		}
		conditions, changed := mergeConditions(before, wanted[at].Conditions, now)
		for _, c := range changed {
			changes = append(changes, conditionChange{p, c})
		}
		raw, err := json.Marshal(entry{ParentRef: o.Spec.ParentRefs[i], ControllerName: gateway.Controller, Conditions: conditions})
		if err != nil {
			return nil, nil, err
		}
		parents = append(parents, raw)
	}
	return parents, changes, nil
}

// conditionChange is a condition that changed for one parent.
type conditionChange struct {
	parent nodecache.RouteParent
	metav1.Condition
}

// mergeConditions returns an entry's new conditions and the subset that changed. A condition keeps its transition time
// unless its status changes. Condition types that agents do not write are preserved.
func mergeConditions(before, wanted []metav1.Condition, now metav1.Time) (after, changed []metav1.Condition) {
	left := slices.Clone(wanted)
	for _, old := range before {
		i := slices.IndexFunc(left, func(c metav1.Condition) bool { return c.Type == old.Type })
		switch {
		case i >= 0:
			c := left[i]
			left = slices.Delete(left, i, i+1)
			if c.Status == old.Status {
				c.LastTransitionTime = old.LastTransitionTime
			} else {
				c.LastTransitionTime = now
			}
			if c.Status != old.Status || c.Reason != old.Reason || c.Message != old.Message {
				changed = append(changed, c)
			}
			after = append(after, c)
		case !slices.Contains(gateway.Conditions, old.Type):
			after = append(after, old)
		}
	}
	for _, c := range left {
		c.LastTransitionTime = now
		after, changed = append(after, c), append(changed, c)
	}
	return after, changed
}

// eventsOf returns an Event for each changed condition that is False. ResolvedRefs is identical for all parents, so it
// yields a single Event.
func eventsOf(r *nodecache.Route, version string, changes []conditionChange) []Event {
	object := corev1.ObjectReference{
		APIVersion: gateway.Group + "/" + version, Kind: r.Kind.String(), Namespace: r.Namespace, Name: r.Name, UID: types.UID(r.UID),
	}
	var out []Event
	for _, c := range changes {
		if c.Status != metav1.ConditionFalse {
			continue
		}
		// Set Own because only the agent that wrote the status knows about the change.
		e := Event{Object: object, Warning: true, Own: true, Reason: ReasonUnresolved, Message: format.Truncate(c.Reason+": "+c.Message, maxEventText)}
		if c.Type == string(gatewayv1.RouteConditionAccepted) {
			e.Reason = ReasonNotAccepted
			e.Message = format.Truncate(fmt.Sprintf("Not accepted by Service %s%s: %s: %s", c.parent.Name, parentPort(c.parent), c.Reason, c.Message), maxEventText)
		}
		if !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}
