package traffic

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// unusedFlags holds the flags of "calls --unused".
type unusedFlags struct {
	isSet bool
	days  int
}

func (u *unusedFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&u.isSet, "unused", false,
		"list discovered methods that were not called in the last --days days")
	cmd.Flags().IntVar(&u.days, "days", 30, "number of `days` for --unused")
}

// check returns a usage error for an invalid combination of flags.
func (u *unusedFlags) check(cmd *cobra.Command, output *cli.Output) error {
	switch {
	case !u.isSet && cmd.Flags().Changed("days"):
		return cli.UsageError("--days requires --unused")
	case u.isSet && u.days < 1:
		return cli.UsageError("invalid --days %d: must be at least 1", u.days)
	case u.isSet && output.Format == "dot":
		return cli.UsageError("--unused does not support -o dot")
	}
	return nil
}

type unusedMethod = callstats.UnusedMethod

// print prints the unused methods that the arguments select.
func (u *unusedFlags) print(cmd *cobra.Command, src *agentclient.Source, output *cli.Output, args []string) error {
	query := url.Values{"days": {strconv.Itoa(u.days)}}
	if src.Namespace != "" {
		query.Set("only", src.Namespace)
	}
	response, err := adminapi.Get[adminapi.Raw[callstats.Unused]](cmd.Context(), src, adminapi.UnusedMethods, query)
	if err != nil {
		return err
	}
	unused := response.Value
	unused.Unlisted = selectUnlisted(unused.Unlisted, src.Namespace, args)
	var missing error
	if unused.Methods, missing = selectUnused(unused.Methods, src.Namespace, args); len(unused.Methods) == 0 && missing != nil {
		if len(unused.Unlisted) > 0 {
			return errors.New(describeUnlisted(unused.Unlisted, src.Namespace))
		}
		return missing
	}
	out := cmd.OutOrStdout()
	isUnrelated := func(p callstats.Party) bool {
		return !slices.ContainsFunc(unused.Methods, func(m unusedMethod) bool { return m.Callee == p })
	}
	unused.Tunneled = slices.DeleteFunc(unused.Tunneled, isUnrelated)
	unused.ServingHTTP = slices.DeleteFunc(unused.ServingHTTP, isUnrelated)
	history, isShort := describeHistory(&unused, time.Now())
	caveats := []string{}
	if len(unused.Methods) > 0 {
		workloads, err := findWithoutSidecar(cmd.Context(), src)
		if caveats = describeCaveats(&unused, workloads, src.Namespace); err != nil {
			caveats = append(caveats, "cannot list the workloads without a sidecar, which may call the methods: "+format.OneLine(err))
		}
	}
	if !output.IsTable() {
		if isShort && len(unused.Methods) > 0 {
			caveats = slices.Insert(caveats, 0, history)
		}
		original, err := adminapi.Omit(response.JSON, "tunneled", "serving_http") // an empty list would not override them
		if err != nil {
			return err
		}
		body, err := adminapi.Override(original, struct {
			callstats.Unused
			Caveats []string `json:"caveats"`
		}{unused, caveats})
		if err != nil {
			return err
		}
		return errors.Join(output.PrintBody(out, body), missing)
	}
	var columns cli.Columns[unusedMethod]
	if err := columns.Print(out, unusedColumns(src.Namespace), unused.Methods, output.Format == "wide"); err != nil {
		return err
	}
	lines := append([]string{history}, caveats...)
	if len(unused.Unlisted) > 0 {
		lines = slices.Insert(lines, 0, describeUnlisted(unused.Unlisted, src.Namespace))
	}
	switch {
	case len(unused.Methods) > 0:
		if isShort || len(caveats) > 0 {
			lines = append(lines, "cannot tell whether these methods are unused; resolve the notes above before you remove one")
		}
	case unused.Listed > 0:
		fmt.Fprintf(cmd.ErrOrStderr(), "all discovered methods%s were called in the last %s\n",
			inNamespace(src.Namespace), format.Plural(u.days, "day"))
	default:
		fmt.Fprintf(cmd.ErrOrStderr(), "cannot list unused methods%s: no methods were discovered by reflection\n",
			inNamespace(src.Namespace))
	}
	return errors.Join(printLines(out, lines), missing)
}

// selectUnlisted filters workloads by namespace (empty for all) and by the arguments.
func selectUnlisted(workloads []callstats.Party, namespace string, args []string) []callstats.Party {
	return slices.DeleteFunc(workloads, func(p callstats.Party) bool {
		s := side{p.Namespace, workloadNames(p)}
		isSelected := len(args) == 0 && (namespace == "" || p.Namespace == namespace)
		return !isSelected && !slices.ContainsFunc(args, func(arg string) bool { return s.isNamed(arg, namespace) })
	})
}

// describeUnlisted returns a note about workloads whose methods are unknown.
func describeUnlisted(workloads []callstats.Party, namespace string) string {
	return "cannot list the methods of servers without reflection: " + listParties(workloads, namespace)
}

func listParties(workloads []callstats.Party, namespace string) string {
	names := make([]string, len(workloads))
	for i, p := range workloads {
		names[i] = shortParty(p, namespace)
	}
	return format.Abbreviate(names)
}

// selectUnused filters methods by namespace (empty for all) and by the arguments. The error lists the arguments that
// match no method.
func selectUnused(methods []unusedMethod, namespace string, args []string) ([]unusedMethod, error) {
	selected := []unusedMethod{}
	var names, missing []string
	found := make([]bool, len(args))
	for _, m := range methods {
		service := serviceOf(m.Method)
		s := side{m.Callee.Namespace, append(workloadNames(m.Callee), m.Method, service, service[strings.LastIndexByte(service, '.')+1:], strings.TrimPrefix(m.Method, service+"/"))}
		isSelected := len(args) == 0 && (namespace == "" || s.namespace == namespace)
		for i, arg := range args {
			if s.isNamed(arg, namespace) {
				isSelected, found[i] = true, true
			}
		}
		if names = append(names, s.names...); isSelected {
			selected = append(selected, m)
		}
	}
	for i, arg := range args {
		if !found[i] {
			missing = append(missing, fmt.Sprintf("%s has no unused methods%s%s",
				arg, inNamespace(namespace), suggest.DidYouMean(agentclient.NormalizeKind(arg), names)))
		}
	}
	if len(missing) > 0 {
		return selected, errors.New(strings.Join(missing, "; "))
	}
	return selected, nil
}

func unusedColumns(namespace string) []cli.Column[unusedMethod] {
	columns := []cli.Column[unusedMethod]{
		{Head: "WORKLOAD", Kind: cli.Name, Text: func(m *unusedMethod) string { return m.Callee.Workload }},
		{Head: "METHOD", Kind: cli.Name, Text: func(m *unusedMethod) string { return m.Method }},
		{Head: "LAST CALL", Text: func(m *unusedMethod) string {
			if m.Last == "" {
				return "never seen"
			}
			return m.Last
		}},
	}
	if namespace == "" {
		columns = slices.Insert(columns, 0, cli.Column[unusedMethod]{Head: "NAMESPACE", Text: func(m *unusedMethod) string { return m.Callee.Namespace }})
	}
	return columns
}

// describeHistory returns a note about the period that the history covers, and whether that is shorter than requested.
func describeHistory(u *callstats.Unused, now time.Time) (line string, isShort bool) {
	line = "call history starts on " + u.Since
	if since, err := time.Parse(time.DateOnly, u.Since); err != nil {
		line, isShort = "call history is still empty", true
	} else if days := int(now.Sub(since).Hours() / 24); days < u.Days {
		line, isShort = line+fmt.Sprintf(" and covers only %s of the requested %d", format.Plural(days, "day"), u.Days), true
	}
	return line + "; it excludes callers without a sidecar", isShort
}

// describeCaveats returns one note for each known reason why the listed methods may be in use.
func describeCaveats(u *callstats.Unused, withoutSidecar []callstats.Party, namespace string) []string {
	lines := []string{}
	if u.Evicted {
		lines = append(lines, "these methods may be in use: the call history reached its size limit and lost recent calls")
	}
	lines = append(lines, describeSilent([]callstats.Report{{Silent: u.Silent}}, func(string) bool { return true })...)
	if u.SilentElsewhere {
		lines = append(lines, "clients in other namespaces do not report calls; ask a cluster administrator to run this command")
	}
	// Every cluster has workloads without a sidecar, so name only the servers' neighbors.
	neighbors := slices.DeleteFunc(withoutSidecar, func(p callstats.Party) bool {
		return !slices.ContainsFunc(u.Methods, func(m unusedMethod) bool { return m.Callee.Namespace == p.Namespace })
	})
	if len(neighbors) > 0 {
		lines = append(lines, "these workloads have no connected sidecar, and may call the methods: "+listParties(neighbors, namespace))
	}
	if len(u.Unanswered) > 0 {
		lines = append(lines, "calls may be missing from the nodes whose agents did not respond: "+format.Abbreviate(u.Unanswered))
	}
	if len(u.ServingHTTP) > 0 {
		lines = append(lines, "methods of these servers may be in use through the plain HTTP requests that they receive: "+
			listParties(u.ServingHTTP, namespace))
	}
	if len(u.Tunneled) > 0 {
		lines = append(lines, "methods of these servers may be in use, because tunneled gRPC connections hide them: "+
			listParties(u.Tunneled, namespace)+"; "+authz.RevealMethods)
	}
	return lines
}
