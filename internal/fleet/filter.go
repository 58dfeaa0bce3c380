package fleet

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
)

// filter returns the rows of an answer that the view shows.
func (v *View) filter(path string, body []byte) ([]json.RawMessage, error) {
	var rows []json.RawMessage
	if err := json.Unmarshal(body, &rows); err != nil {
		return nil, errAnswer(err)
	}
	kept := make([]json.RawMessage, 0, len(rows))
	for _, row := range rows {
		row, err := v.filterRow(path, row)
		if err != nil {
			return nil, errAnswer(err)
		}
		if row != nil {
			kept = append(kept, row)
		}
	}
	return kept, nil
}

// row has the fields that say to which namespace a row of any path belongs.
type row struct {
	Namespace string
	ID        string // of a client, as NAMESPACE/NAME
	Identity  struct{ Pod string }
	Pod       string
	State     string
	Says      string
}

// otherNamespace finds the namespaces that a decision names beside its own.
var otherNamespace = regexp.MustCompile(`of namespace (\S+)`)

// filterRow returns nil if the view does not show the row.
func (v *View) filterRow(path string, text json.RawMessage) (json.RawMessage, error) {
	if v.Namespace == "" && path != "/peers" {
		return text, nil
	}
	var r row
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, err
	}
	isOwn := false
	switch path {
	case "/peers":
		isOwn = r.State != "idle" // each agent has a row for each other one
	case "/services":
		if r.Namespace == v.Namespace {
			return v.filterEndpoints(text)
		}
	case "/owners":
		isOwn = r.Namespace == v.Namespace
	case "/proxies":
		isOwn = v.isOwn(cmp.Or(r.Identity.Pod, r.ID))
	case "/paths":
		isOwn = v.isOwn(r.Pod)
	case "/decisions":
		others := otherNamespace.FindAllStringSubmatch(r.Says, -1)
		isOwn = r.Namespace == v.Namespace && !slices.ContainsFunc(others, func(found []string) bool { return found[1] != v.Namespace })
	}
	if !isOwn {
		return nil, nil
	}
	return text, nil
}

// isOwn reports whether an object, by NAMESPACE/NAME, is of the view's namespace.
func (v *View) isOwn(object string) bool { return strings.HasPrefix(object, v.Namespace+"/") }

// filterEndpoints removes the pods of other namespaces from a row of /services. A Service without a selector
// may have them.
func (v *View) filterEndpoints(text json.RawMessage) (json.RawMessage, error) {
	var service map[string]json.RawMessage
	if err := json.Unmarshal(text, &service); err != nil {
		return nil, err
	}
	var endpoints []json.RawMessage
	if err := json.Unmarshal(service["endpoints"], &endpoints); err != nil {
		return nil, err
	}
	kept := []json.RawMessage{}
	for _, ep := range endpoints {
		var r row
		if err := json.Unmarshal(ep, &r); err != nil {
			return nil, err
		}
		if r.Pod == "" || v.isOwn(r.Pod) {
			kept = append(kept, ep)
		}
	}
	if len(kept) == len(endpoints) {
		return text, nil
	}
	var err error
	if service["endpoints"], err = json.Marshal(kept); err != nil {
		return nil, err
	}
	return json.Marshal(service)
}
