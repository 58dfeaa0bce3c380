package inspect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// list describes a command that prints the rows of one admin API endpoint.
type list[T any] struct {
	endpoint             *adminapi.Endpoint // also names the command
	short, long, example string             // help text
	noun                 string             // what a row is called in messages
	// key returns a row's namespace, if it has one, and the names that select the row as an argument, most specific
	// first.
	key     func(*T) (namespace string, names []string)
	columns []cli.Column[row[T]] // excluding NAMESPACE
	// onNode overrides columns, by header, when the local agent is queried for all namespaces. Scripts on a node read
	// the clients' IDs and the endpoints' addresses from these tables.
	onNode map[string]cli.Column[row[T]]
	notes  func([]row[T]) []string
	// conclude, if set, returns the lines after the notes. isPartial is set if the rows of some nodes are missing.
	conclude func(rows []row[T], isPartial bool) []string
	// clusterScoped is set if the rows describe nodes and have no namespace.
	clusterScoped bool
	// podOf, if set, returns the NAMESPACE/NAME of a row's pod. The pod's workload and owner then also select the row.
	podOf func(*T) string
	// compare, if set, sorts the table. Rows are otherwise ordered by agent.
	compare func(a, b row[T]) int
	// emptyHint, if set, explains why a namespace that has pods may have no rows.
	emptyHint string
}

// row is one row of a list. Agent is the node that reported it, or empty for the local agent.
type row[T any] struct {
	Agent     string
	Value     T
	raw       json.RawMessage
	namespace string
	names     []string
}

func (l *list[T]) command(env *cli.Env) *cobra.Command { return l.commandFor(&listRun[T]{}, env) }

// commandFor returns a command that stores its flags in r.
func (l *list[T]) commandFor(r *listRun[T], env *cli.Env) *cobra.Command {
	r.list, r.flags.Env = l, env
	cmd := &cobra.Command{
		Use:               l.endpoint.Name() + " [NAME...]",
		Short:             l.short,
		Long:              l.short + ".\n\n" + l.long,
		Example:           l.example,
		RunE:              r.run,
		ValidArgsFunction: completeRows(&r.flags, l),
	}
	r.addFlags(cmd)
	return cmd
}

// getRows fetches the rows. If namespace is set, rows of other namespaces may be omitted.
func (l *list[T]) getRows(ctx context.Context, src *agentclient.Source, namespace string) ([]row[T], error) {
	var query url.Values
	if namespace != "" && l.endpoint.NamespaceParam != "" {
		query = url.Values{l.endpoint.NamespaceParam: {namespace}}
	}
	return l.queryRows(ctx, src, query)
}

func (l *list[T]) queryRows(ctx context.Context, src *agentclient.Source, query url.Values) ([]row[T], error) {
	response, err := adminapi.Get[[]adminapi.Raw[struct{ Agent string }]](ctx, src, l.endpoint, query)
	if err != nil {
		return nil, err
	}
	rows := make([]row[T], len(response))
	for i, raw := range response {
		r := &rows[i]
		r.Agent, r.raw = raw.Value.Agent, raw.JSON
		if r.Value, err = adminapi.Decode[T](raw.JSON); err != nil {
			return nil, err
		}
		r.namespace, r.names = l.key(&r.Value)
	}
	return rows, nil
}

// selectRows filters rows by namespace (empty for all) and by the arguments. An argument of the form NAMESPACE/NAME can
// select a row in another namespace. The error lists the arguments that match no row.
func (l *list[T]) selectRows(all []row[T], namespace string, args []string) ([]row[T], error) {
	found := make([]bool, len(args))
	var rows []row[T]
	for _, r := range all {
		isShown := namespace == "" || r.namespace == namespace
		if len(args) > 0 {
			isNamed := false
			for i, arg := range args {
				if isShown && r.isNamed(arg) || r.isNamed(strings.TrimPrefix(arg, r.namespace+"/")) && strings.HasPrefix(arg, r.namespace+"/") {
					isNamed, found[i] = true, true
				}
			}
			isShown = isNamed
		}
		if isShown {
			rows = append(rows, r)
		}
	}
	var missing []string
	for i, arg := range args {
		if !found[i] {
			missing = append(missing, l.notFound(all, namespace, arg))
		}
	}
	if len(missing) > 0 {
		return rows, errors.New(strings.Join(missing, "; "))
	}
	return rows, nil
}

func (r *row[T]) isNamed(arg string) bool { return agentclient.IsNamed(r.names, arg) }

// addWorkloads adds the names of each pod's owner and workload to the pod's rows. If the owners cannot be fetched, rows
// can still be selected by pod name.
func (l *list[T]) addWorkloads(ctx context.Context, src *agentclient.Source, rows []row[T]) {
	owners, err := ownersList.queryRows(ctx, src, adminapi.WithUnready())
	if err != nil {
		return
	}
	names := map[string][]string{}
	for _, o := range owners {
		for _, pod := range o.Value.Pods {
			names[pod] = o.names
		}
	}
	for i := range rows {
		rows[i].names = append(rows[i].names, names[l.podOf(&rows[i].Value)]...)
	}
}

// notFound returns the message for an argument that matches no row, suggesting the closest name.
func (l *list[T]) notFound(all []row[T], namespace, arg string) string {
	var names []string
	kind, _ := agentclient.CutKind(arg)
	hasNamespace := kind == "" && strings.Contains(arg, "/")
	where := ""
	if namespace != "" && !hasNamespace {
		where = " in namespace " + namespace
	}
	for _, r := range all {
		if namespace != "" && r.namespace != namespace && !hasNamespace {
			if r.isNamed(arg) {
				return fmt.Sprintf("%s %s not found%s; did you mean %s/%s?", l.noun, arg, where, r.namespace, arg)
			}
			continue
		}
		for _, name := range r.names {
			if hasNamespace && r.namespace != "" {
				name = r.namespace + "/" + name
			}
			names = append(names, name)
		}
	}
	return fmt.Sprintf("%s %s not found%s%s",
		l.noun, arg, where, suggest.DidYouMean(agentclient.NormalizeKind(arg), names))
}

func namespacesOf[T any](rows []row[T]) []string {
	var names []string
	for _, r := range rows {
		if r.namespace != "" && !slices.Contains(names, r.namespace) {
			names = append(names, r.namespace)
		}
	}
	return names
}

// visibleColumns returns the columns to print. NAMESPACE comes first if the rows can span namespaces.
func (l *list[T]) visibleColumns(src *agentclient.Source, rows []row[T]) []cli.Column[row[T]] {
	columns := slices.Clone(l.columns)
	if src.Namespace == "" && !l.clusterScoped && (len(rows) == 0 || len(namespacesOf(rows)) > 0) {
		columns = slices.Insert(columns, 0, cli.Column[row[T]]{Head: "NAMESPACE", Text: func(r *row[T]) string { return r.namespace }})
	}
	if src.IsCluster() || src.Namespace != "" {
		return columns
	}
	for i := range columns {
		if other, ok := l.onNode[columns[i].Head]; ok {
			columns[i] = other
		}
	}
	return slices.DeleteFunc(columns, func(c cli.Column[row[T]]) bool { return c.Text == nil })
}

// idsOf returns a unique ID for each row.
func idsOf[T any](rows []row[T]) []string {
	ids, seen := make([]string, len(rows)), map[string]int{}
	for i := range rows {
		r := &rows[i]
		id := strings.TrimPrefix(r.namespace+"/"+r.names[0], "/")
		if r.Agent != "" {
			id += " on node " + r.Agent
		}
		if seen[id]++; seen[id] > 1 {
			id += fmt.Sprintf(" (%d)", seen[id])
		}
		ids[i] = id
	}
	return ids
}
