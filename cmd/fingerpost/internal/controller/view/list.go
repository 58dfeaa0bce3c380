package view

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// list is the response to a request for all objects of a resource.
type list struct {
	metav1.TypeMeta
	Metadata metav1.ListMeta   `json:"metadata"`
	Items    []json.RawMessage `json:"items"`
}

// row is a row of the admin API.
type row struct {
	adminapi.Summary
	content json.RawMessage
}

func (r *row) metadata() *metav1.ObjectMeta {
	return &metav1.ObjectMeta{Namespace: r.Namespace, Name: r.Name}
}

// object returns the row as a Kubernetes object.
func (r *row) object(resource *adminapi.Resource) (json.RawMessage, error) {
	return adminapi.Override(r.content, newHeader(resource.Kind, r.metadata()))
}

// rows returns the rows that the user of the request may see.
func (s *server) rows(r *http.Request, resource *adminapi.Resource) ([]row, error) {
	namespace, e := r.PathValue("namespace"), resource.Endpoints()[0]
	if err := s.authorize(r, namespace); err != nil {
		return nil, err
	}
	var query url.Values
	if e == adminapi.Owners && r.URL.Query().Get(adminapi.UnreadyParam) == "true" {
		query = adminapi.WithUnready()
	}
	body, err := s.queryAgents(r, namespace, e, query)
	if err != nil {
		return nil, err
	}
	contents, err := adminapi.Decode[[]json.RawMessage](body)
	if err != nil {
		return nil, err
	}
	rows := make([]row, len(contents))
	for i, content := range contents {
		if e == adminapi.Proxies && namespace != "" {
			if content, err = redactProxy(content, namespace); err != nil {
				return nil, err
			}
		}
		summary, err := resource.Summarize(content)
		if err != nil {
			return nil, err
		}
		rows[i] = row{summary, content}
	}
	return rows, nil
}

func (s *server) list(r *http.Request, resource *adminapi.Resource) (any, error) {
	query := r.URL.Query()
	if query.Get("watch") != "" && query.Get("watch") != "false" {
		text := fmt.Sprintf("%s cannot be watched; use %s to poll",
			resource.Name, shell.Command("fingerpost %s --watch", resource.Name))
		return nil, &statusError{http.StatusMethodNotAllowed, metav1.StatusReasonMethodNotAllowed, text}
	}
	if query.Get("labelSelector") != "" || query.Get("fieldSelector") != "" {
		return nil, badRequest("%s do not support label or field selectors", resource.Name)
	}
	rows, err := s.rows(r, resource)
	if err != nil {
		return nil, err
	}
	if wantsTable(r) {
		return newTable(resource, rows), nil
	}
	l := list{
		TypeMeta: metav1.TypeMeta{APIVersion: groupVersion, Kind: resource.Kind + "List"},
		Items:    make([]json.RawMessage, len(rows)),
	}
	for i := range rows {
		if l.Items[i], err = rows[i].object(resource); err != nil {
			return nil, err
		}
	}
	return l, nil
}

func (s *server) getRow(r *http.Request, resource *adminapi.Resource) (any, error) {
	rows, err := s.rows(r, resource)
	if err != nil {
		return nil, err
	}
	name := r.PathValue("name")
	switch i := slices.IndexFunc(rows, func(r row) bool { return r.Name == name }); {
	case i < 0:
		return nil, notFound("%s %q not found", resource.Name, name)
	case wantsTable(r):
		return newTable(resource, rows[i:i+1]), nil
	default:
		return rows[i].object(resource)
	}
}

// wantsTable reports whether the client requests a server-side Table instead of objects.
func wantsTable(r *http.Request) bool {
	first, _, _ := strings.Cut(r.Header.Get("Accept"), ",")
	return strings.Contains(first, "as=Table") && strings.Contains(first, "v=v1;")
}

func newTable(resource *adminapi.Resource, rows []row) *metav1.Table {
	t := &metav1.Table{
		TypeMeta:          metav1.TypeMeta{APIVersion: "meta.k8s.io/v1", Kind: "Table"},
		ColumnDefinitions: []metav1.TableColumnDefinition{{Name: "Name", Type: "string", Format: "name"}},
		Rows:              make([]metav1.TableRow, len(rows)),
	}
	for _, name := range resource.Columns {
		t.ColumnDefinitions = append(t.ColumnDefinitions, metav1.TableColumnDefinition{Name: name, Type: "string"})
	}
	for i := range rows {
		t.Rows[i] = metav1.TableRow{
			Cells: append([]any{rows[i].Name}, rows[i].Cells...),
			Object: runtime.RawExtension{Object: &metav1.PartialObjectMetadata{
				TypeMeta: metav1.TypeMeta{APIVersion: "meta.k8s.io/v1", Kind: "PartialObjectMetadata"}, ObjectMeta: *rows[i].metadata(),
			}},
		}
	}
	return t
}
