package injection

import (
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	kjson "k8s.io/apimachinery/pkg/util/json"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// WebhookName is the name of the MutatingWebhookConfiguration.
const WebhookName = protocol.WebhookName

// Refusal is the error returned for a pod that must be denied. Its message is the reason.
type Refusal struct{ reason string }

func (r *Refusal) Error() string { return r.reason }

// Patch returns the JSON patch (RFC 6902) that injects a new pod or copies a workload's labels to its pod template. The
// patch is nil if nothing changes. object is the JSON from the admission request. If the pod must be denied, the error
// is a [Refusal].
func Patch(resource string, object []byte, ns *corev1.Namespace, o Options) ([]byte, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	var value map[string]any
	if err := kjson.Unmarshal(object, &value); err != nil {
		return nil, fmt.Errorf("failed to decode object: %w", err)
	}
	if resource != "pods" {
		return asPatch(copyLabels(resource, value))
	}
	var p pod
	if err := kjson.Unmarshal(object, &p.PodTemplateSpec); err != nil {
		return nil, fmt.Errorf("failed to decode pod: %w", err)
	}
	own, labeled := p.Labels[Label]
	p.mode, p.port, p.connection = own, o.EgressPort, AgentConnection(p.Annotations, ns)
	if !labeled {
		p.mode = ns.Labels[Label]
	}
	p.setTLS("", ns)
	if why := p.refusal(ns); why != "" && p.mode != Never {
		if labeled || p.failsClosed() {
			return nil, &Refusal{why}
		}
		p.mode = Never
	}
	if why := p.tlsRefusal(); why != "" {
		return nil, &Refusal{why}
	}
	if p.mode == Never || p.isInjected() {
		return asPatch(p.lowerRequest())
	}
	additions, err := p.additions(o, ns)
	if err != nil {
		return nil, err
	}
	return asPatch(jsonPatch(value, additions))
}

// asPatch encodes operations as a JSON patch. It returns nil if there are none.
func asPatch(operations []operation) ([]byte, error) {
	if len(operations) == 0 {
		return nil, nil
	}
	return json.Marshal(operations)
}

// copyLabels is the Go equivalent of [workloadPolicy], for all workload labels.
func copyLabels(resource string, workload map[string]any) []operation {
	var additions []addition
	var removals []operation
	for _, l := range workloadLabels {
		added, removed := copyLabel(l, resource, workload)
		additions, removals = append(additions, added...), append(removals, removed...)
	}
	return append(jsonPatch(workload, additions), removals...)
}

func copyLabel(l workloadLabel, resource string, workload map[string]any) (additions []addition, removals []operation) {
	inTemplate, annotation := l.templatePath(resource), []any{"metadata", "annotations", l.annotation}
	wanted := textAt(workload, []any{"metadata", "labels", l.key})
	found, copied := textAt(workload, inTemplate), textAt(workload, annotation)
	if !l.copiesUnknown && !l.isValid(wanted) {
		wanted = ""
	}
	remove := func(path []any) operation { return operation{Op: "remove", Path: pointer(path)} }
	switch {
	case found != "" && found != copied || found == "" && wanted == "":
		if copied != "" {
			return nil, []operation{remove(annotation)}
		}
		return nil, nil
	case wanted != "":
		if found == wanted {
			return nil, nil
		}
		return []addition{{inTemplate, wanted}, {annotation, wanted}}, nil
	}
	return nil, []operation{remove(inTemplate), remove(annotation)}
}
