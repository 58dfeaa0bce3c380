package agents

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// explanation has the fields of an explanation that the merge reads.
type explanation = adminapi.Raw[struct {
	Namespace string
	OtherNode string `json:"other_node"`
	// From, Path and Code are only set for a call. Code is empty if only the agent on OtherNode can trace the call.
	From, Path, Code string
}]

// mergeExplanation queries any agent, and then the agent of the node that the first one refers to.
func mergeExplanation(ctx context.Context, r request, all []Agent) (any, error) {
	result, err := askAny[explanation](ctx, r, all)
	if err != nil {
		return nil, err
	}
	first := result.value.Value
	other, isUntraced := agentOn(all, first.OtherNode), first.From != "" && first.Code == ""
	// A pod that is only called needs no agent on its node.
	if other.Node != "" && other.Node != result.from.Node && (isUntraced || slices.Contains(all, other)) {
		if isUntraced { // there is no result without this agent
			patient := *r.View
			patient.Timeout = cmp.Or(r.Timeout, 2*Timeout)
			r.View = &patient
		}
		if better, _ := askAll[explanation](ctx, r, []Agent{other}); len(better) > 0 { // it warns of a failure
			result = better[0]
		} else if isUntraced {
			if result.value.JSON, err = blameAgent(result.value, other); err != nil {
				return nil, err
			}
		}
	}
	if r.Namespace != "" && result.value.Value.Namespace != r.Namespace {
		return nil, fmt.Errorf("the agent on node %s is too old to restrict its response to namespace %s; "+
			"upgrade it", result.from.Node, r.Namespace)
	}
	return result.value, nil
}

// blameAgent rewrites the explanation of a call whose caller's agent cannot be read.
func blameAgent(call explanation, a Agent) ([]byte, error) {
	const (
		effect = "without an agent, sidecars get no new endpoints or certificates, " +
			"so calls in strict mode fail once the server's pods are replaced"
		fix = "run fingerpost status and fingerpost check; if an upgrade caused this, roll it back"
	)
	cause := fmt.Sprintf("the agent on the caller's node %s did not respond", a.Node)
	if !a.Ready {
		cause = fmt.Sprintf("the caller's node %s has no ready agent: %s", a.Node, a.whyNotReady())
	}
	return adminapi.Override(call.JSON, map[string]any{
		"verdict": fmt.Sprintf("%s calling %s: may fail: %s", call.Value.From, call.Value.Path, cause),
		"cause":   cause,
		"do":      fix,
		"facts":   []map[string]string{{"what": "agent", "says": effect}, {"what": "do", "says": fix}},
	})
}
