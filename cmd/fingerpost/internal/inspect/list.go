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
	"github.com/fingerpost/fingerpost/internal/suggest"
)

// list is a command that prints the rows of one endpoint of the admin API.
type list[T any] struct {
	endpoint    *adminapi.Endpoint // also names the command
	short, long string             // of the help
	noun        string             // of a row
	// key returns the namespace of a row, empty if it has none, and the names that select it as an argument.
	// The first one is the most precise.
	key     func(*T) (namespace string, names []string)
	columns []cli.Column[row[T]] // after that of the namespace
	// onNode replaces columns, by their heading, where the agent of this node answers for all namespaces. Scripts read
	// them as the first release had them.
	onNode map[string]cli.Column[row[T]]
	notes  func([]row[T]) []string
	// ofNodes is set if the rows are about nodes, which belong to no namespace.
	ofNodes bool
	// podOf returns the pod of a row, as NAMESPACE/NAME; nil if rows are not about pods. Its workload and owner
	// then select the row as well.
	podOf func(*T) string
	// explainNone says in one line why a namespace may have no row though it has pods; empty: nothing is said.
	explainNone string
}

// row is a row with the node whose agent gave it. The agent of this node leaves Agent empty.
type row[T any] struct {
	Agent     string
	Value     T
	raw       json.RawMessage
	namespace string
	names     []string
}

func (l *list[T]) command(env *cli.Env) *cobra.Command {
	var r listRun[T]
	r.list, r.flags.Env = l, env
	cmd := &cobra.Command{
		Use:               l.endpoint.Name() + " [NAME...]",
		Short:             l.short,
		Long:              strings.TrimSpace(l.short + ".\n\n" + l.long),
		RunE:              r.run,
		ValidArgsFunction: completeRows(&r.flags, l),
	}
	r.addFlags(cmd)
	return cmd
}

// getRows returns the rows. If a namespace is given, rows of other namespaces may be missing.
func (l *list[T]) getRows(ctx context.Context, src *agentclient.Source, namespace string) ([]row[T], error) {
	var query url.Values
	if namespace != "" && l.endpoint.NamespaceParam != "" {
		query = url.Values{l.endpoint.NamespaceParam: {namespace}}
	}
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

// selectRows returns the rows of the namespace, or of all if it is empty, and of these the ones that the
// arguments name. An argument may name another namespace, as NAMESPACE/NAME. The error says which arguments
// name no row.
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
			missing = append(missing, l.errMissing(all, namespace, arg))
		}
	}
	if len(missing) > 0 {
		return rows, errors.New(strings.Join(missing, "; "))
	}
	return rows, nil
}

func (r *row[T]) isNamed(arg string) bool { return agentclient.IsNamed(r.names, arg) }

// addWorkloads lets the owners and workloads of pods select rows about these pods. If they are not known, the
// names of the pods still do.
func (l *list[T]) addWorkloads(ctx context.Context, src *agentclient.Source, rows []row[T]) {
	owners, err := ownersList.getRows(ctx, src, "")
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

// errMissing says that no row has the name, and which name was most likely meant.
func (l *list[T]) errMissing(all []row[T], namespace, arg string) string {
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
				return fmt.Sprintf("there is no %s %s%s; did you mean %s/%s?", l.noun, arg, where, r.namespace, arg)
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
	return fmt.Sprintf("there is no %s %s%s%s", l.noun, arg, where, suggest.DidYouMean(agentclient.NormalizeKind(arg), names))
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

// visibleColumns returns the columns, with the namespace first if rows of several may be there.
func (l *list[T]) visibleColumns(src *agentclient.Source, rows []row[T]) []cli.Column[row[T]] {
	columns := slices.Clone(l.columns)
	if src.Namespace == "" && !l.ofNodes && (len(rows) == 0 || len(namespacesOf(rows)) > 0) {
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

// idsOf returns a name for each row that no other row has.
func idsOf[T any](rows []row[T]) []string {
	ids, seen := make([]string, len(rows)), map[string]int{}
	for i := range rows {
		r := &rows[i]
		id := strings.TrimPrefix(r.namespace+"/"+r.names[0], "/")
		if r.Agent != "" {
			id += " of node " + r.Agent
		}
		if seen[id]++; seen[id] > 1 {
			id += fmt.Sprintf(" (%d)", seen[id])
		}
		ids[i] = id
	}
	return ids
}
