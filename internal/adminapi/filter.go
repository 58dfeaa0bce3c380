package adminapi

import (
	"encoding/json"
	"slices"
	"strings"
)

// Filter returns the part of a response, or of one row, that is visible in a namespace.
type Filter func(body json.RawMessage, namespace string) (json.RawMessage, error)

// InNamespace reports whether an object, specified as NAMESPACE/NAME, is in the namespace.
func InNamespace(object, namespace string) bool { return strings.HasPrefix(object, namespace+"/") }

// eachRow applies a filter to each row of a list, and drops the rows for which it returns nil.
func eachRow(filter Filter) Filter {
	return func(body json.RawMessage, namespace string) (json.RawMessage, error) {
		rows, err := Decode[[]json.RawMessage](body)
		if err != nil {
			return nil, err
		}
		kept := []json.RawMessage{}
		for _, row := range rows {
			if row, err = filter(row, namespace); err != nil {
				return nil, err
			} else if row != nil {
				kept = append(kept, row)
			}
		}
		return json.Marshal(kept)
	}
}

// keepRows selects the rows of a list by their fields K. The selected rows are unchanged.
func keepRows[K any](keep func(key K, namespace string) bool) Filter {
	return eachRow(func(row json.RawMessage, namespace string) (json.RawMessage, error) {
		key, err := Decode[K](row)
		if err != nil || !keep(key, namespace) {
			return nil, err
		}
		return row, nil
	})
}

// rewrite edits a response of type T. It drops unknown fields on purpose: it is for responses that mix namespaces
// within a row, where a field of a newer agent could reveal another namespace.
func rewrite[T any](edit func(response T, namespace string) T) Filter {
	return func(body json.RawMessage, namespace string) (json.RawMessage, error) {
		response, err := Decode[T](body)
		if err != nil {
			return nil, err
		}
		return json.Marshal(edit(response, namespace))
	}
}

// restrictedByAgent is for responses that only the agent can restrict. [MergeExplanation] verifies that it did.
func restrictedByAgent(body json.RawMessage, _ string) (json.RawMessage, error) { return body, nil }

// restrictService also removes endpoints in other namespaces, which a Service without a selector can have.
func restrictService(row json.RawMessage, namespace string) (json.RawMessage, error) {
	type endpoint = Raw[struct{ Pod string }]
	service, err := Decode[struct {
		Namespace string
		Endpoints []endpoint
	}](row)
	if err != nil || service.Namespace != namespace {
		return nil, err
	}
	isForeign := func(e endpoint) bool { return e.Value.Pod != "" && !InNamespace(e.Value.Pod, namespace) }
	if !slices.ContainsFunc(service.Endpoints, isForeign) {
		return row, nil
	}
	return Override(row, map[string]any{"endpoints": slices.DeleteFunc(service.Endpoints, isForeign)})
}

// decisionKey has the fields that assign a decision to namespaces.
type decisionKey struct {
	Namespace      string
	CrossNamespace *bool `json:"cross_namespace"`
}

// isOwnDecision hides a decision that does not say whether it mentions another namespace.
func isOwnDecision(d decisionKey, namespace string) bool {
	return d.Namespace == namespace && d.CrossNamespace != nil && !*d.CrossNamespace
}
