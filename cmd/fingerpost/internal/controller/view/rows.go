package view

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/fingerpost/fingerpost/agent"
)

// kind is a kind of objects of the API. Each object is a row of the agents' admin API: it has the row's keys,
// and beside them apiVersion, kind and metadata.
type kind struct {
	name     string // as in the field kind
	singular string
	resource string   // in paths here and of the admin API
	columns  []string // of kubectl get, after NAME
	// newRow reads a row of the admin API. It hides what the row has of other namespaces; an empty one hides
	// nothing.
	newRow func(content json.RawMessage, namespace string) (row, error)
}

// row is an object of the API.
type row struct {
	namespace, name string
	cells           []any // of columns
	content         json.RawMessage
}

var kinds = []kind{
	{"Owner", "owner", "owners", []string{"Pods", "Knowledge", "Services"}, newOwnerRow},
	{"Proxy", "proxy", "proxies", []string{"Clusters", "Calls", "Connected"}, newProxyRow},
	{"Service", "service", "services", []string{"Endpoints", "Owners"}, newServiceRow},
}

func newOwnerRow(content json.RawMessage, _ string) (row, error) {
	var o agent.OwnerView
	err := json.Unmarshal(content, &o)
	_, name, _ := strings.Cut(o.Name, "/")
	return row{o.Namespace, name, []any{len(o.Pods), o.Knowledge, joinFirst(o.Services)}, content}, err
}

func newServiceRow(content json.RawMessage, _ string) (row, error) {
	var s agent.ServiceRow
	err := json.Unmarshal(content, &s)
	return row{s.Namespace, s.Name, []any{len(s.Endpoints), joinFirst(s.OwnerNames)}, content}, err
}

func newProxyRow(content json.RawMessage, namespace string) (row, error) {
	p := struct {
		Agent string `json:"agent,omitempty"` // the node of the agent that answered
		agent.ProxyView
	}{}
	if err := json.Unmarshal(content, &p); err != nil {
		return row{}, err
	}
	if namespace != "" {
		hideOtherNamespaces(&p.ProxyView, namespace)
		var err error
		if content, err = json.Marshal(p); err != nil {
			return row{}, err
		}
	}
	of, name, _ := strings.Cut(p.ID, "/")
	return row{of, name, []any{p.Clusters, p.Calls.State, duration.HumanDuration(time.Since(p.Connected))}, content}, nil
}

// joinFirst joins the first items of a list, and counts the others.
func joinFirst(items []string) string {
	const shown = 2
	if len(items) <= shown {
		return strings.Join(items, ",")
	}
	return fmt.Sprintf("%s + %d more...", strings.Join(items[:shown], ","), len(items)-shown) // as kubectl does
}

// parse reads the rows of the admin API.
func (k *kind) parse(body []byte, namespace string) ([]row, error) {
	var contents []json.RawMessage
	if err := json.Unmarshal(body, &contents); err != nil {
		return nil, errAnswer(err)
	}
	rows := make([]row, len(contents))
	for i, content := range contents {
		var err error
		if rows[i], err = k.newRow(content, namespace); err != nil {
			return nil, errAnswer(err)
		}
	}
	return rows, nil
}

func errAnswer(err error) error {
	return fmt.Errorf("the answer of an agent is not understood (another version?): %w", err)
}

func (r *row) metadata() *metav1.ObjectMeta {
	return &metav1.ObjectMeta{Namespace: r.namespace, Name: r.name}
}

// object returns the row as a Kubernetes object.
func (r *row) object(k *kind) (json.RawMessage, error) {
	return withType(r.content, k.name, r.metadata())
}

// withType adds apiVersion, kind and metadata, unless they are nil, to a JSON object.
func withType(content []byte, kind string, metadata *metav1.ObjectMeta) (json.RawMessage, error) {
	head, err := json.Marshal(struct {
		metav1.TypeMeta
		Metadata *metav1.ObjectMeta `json:"metadata,omitempty"`
	}{metav1.TypeMeta{APIVersion: groupVersion, Kind: kind}, metadata})
	if err != nil {
		return nil, err
	}
	content = bytes.TrimSpace(content)
	if len(content) < 3 || content[0] != '{' {
		return nil, errAnswer(fmt.Errorf("%.20q is no object with fields", content))
	}
	head[len(head)-1] = ','
	return slices.Concat(head, content[1:]), nil
}

// withoutType is the inverse of withType. The other keys keep their order.
func withoutType(object []byte) (json.RawMessage, error) {
	d := json.NewDecoder(bytes.NewReader(object))
	if _, err := d.Token(); err != nil { // {
		return nil, err
	}
	out := []byte{'{'}
	for d.More() {
		key, err := d.Token()
		if err != nil {
			return nil, err
		}
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return nil, err
		}
		switch key {
		case "apiVersion", "kind", "metadata":
			continue
		}
		name, err := json.Marshal(key)
		if err != nil {
			return nil, err
		}
		if len(out) > 1 {
			out = append(out, ',')
		}
		out = slices.Concat(out, name, []byte{':'}, value)
	}
	return append(out, '}'), nil
}

// list is the answer to a request for all objects of a kind.
type list struct {
	metav1.TypeMeta
	Metadata metav1.ListMeta   `json:"metadata"`
	Items    []json.RawMessage `json:"items"`
}

func newList(k *kind, rows []row) (*list, error) {
	l := &list{TypeMeta: metav1.TypeMeta{APIVersion: groupVersion, Kind: k.name + "List"}, Items: make([]json.RawMessage, len(rows))}
	for i := range rows {
		var err error
		if l.Items[i], err = rows[i].object(k); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// wantsTable reports whether kubectl asks for what it prints, rather than for the objects.
func wantsTable(r *http.Request) bool {
	first, _, _ := strings.Cut(r.Header.Get("Accept"), ",")
	return strings.Contains(first, "as=Table") && strings.Contains(first, "v=v1;")
}

func newTable(k *kind, rows []row) *metav1.Table {
	t := &metav1.Table{
		TypeMeta:          metav1.TypeMeta{APIVersion: "meta.k8s.io/v1", Kind: "Table"},
		ColumnDefinitions: []metav1.TableColumnDefinition{{Name: "Name", Type: "string", Format: "name"}},
		Rows:              make([]metav1.TableRow, len(rows)),
	}
	for _, name := range k.columns {
		t.ColumnDefinitions = append(t.ColumnDefinitions, metav1.TableColumnDefinition{Name: name, Type: "string"})
	}
	for i := range rows {
		t.Rows[i] = metav1.TableRow{
			Cells: append([]any{rows[i].name}, rows[i].cells...),
			Object: runtime.RawExtension{Object: &metav1.PartialObjectMetadata{
				TypeMeta: metav1.TypeMeta{APIVersion: "meta.k8s.io/v1", Kind: "PartialObjectMetadata"}, ObjectMeta: *rows[i].metadata(),
			}},
		}
	}
	return t
}
