package traffic

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// byConnection is the value of --by that shows connections instead of calls.
const byConnection = "connection"

// destinationOf returns the destination of connections as if they were calls.
func destinationOf(c *callstats.ConnectionSum) *callstats.Row {
	return &callstats.Row{Caller: c.Caller, Callee: c.Callee, Service: c.Service}
}

// selectConnections returns the active connections whose destination or port matches. Those with failures come first.
func selectConnections(reports []callstats.Report, m *matcher) []callstats.ConnectionSum {
	sums := slices.DeleteFunc(callstats.SumConnections(reports), func(c callstats.ConnectionSum) bool {
		s := calleeOf(destinationOf(&c))
		s.names = append(s.names, formatPort(c.Port))
		return !m.matches(s) || !c.IsActive()
	})
	slices.SortStableFunc(sums, func(a, b callstats.ConnectionSum) int {
		return cmp.Compare(b.AllFailed().Minute, a.AllFailed().Minute)
	})
	return append([]callstats.ConnectionSum{}, sums...)
}

// printConnections prints a table of connections. namespace is the one that is shown, or empty for all.
func printConnections(out io.Writer, namespace string, sums []callstats.ConnectionSum, wide bool) error {
	type sum = callstats.ConnectionSum
	list := []cli.Column[sum]{
		{Head: "NAMESPACE", Text: func(c *sum) string { return calleeOf(destinationOf(c)).namespace }},
		{Head: "CONNECTIONS TO", Kind: cli.Name, Text: func(c *sum) string { return destinationOf(c).CalleeName() }},
		{Head: "SERVICE", Kind: cli.WideIfAny, Text: func(c *sum) string { return c.Service }},
		{Head: "PORT", Text: func(c *sum) string { return formatPort(c.Port) }},
		{Head: "FROM", Kind: cli.Name, Text: func(c *sum) string {
			if namespace != "" && c.Caller.Namespace == namespace {
				return c.Caller.Workload
			}
			return c.Caller.String()
		}},
		{Head: "TLS", Text: func(c *sum) string { return map[bool]string{true: "yes", false: "no"}[c.Encrypted] }},
		{Head: "OPEN", Text: func(c *sum) string { return fmt.Sprint(c.Open) }},
		{Head: "NEW/S", Text: func(c *sum) string { return formatRate(c.OpenedPerSecond) }},
		{Head: "SENT/S", Text: func(c *sum) string { return callstats.FormatBytes(c.SentPerSecond) }},
		{Head: "RECEIVED/S", Text: func(c *sum) string { return callstats.FormatBytes(c.ReceivedPerSecond) }},
		{Head: "FAILED", Kind: cli.IfAny, Text: (*sum).DescribeFailures},
	}
	if namespace != "" {
		list = list[1:]
	}
	var columns cli.Columns[sum]
	return columns.Print(out, list, sums, wide)
}

func formatPort(port uint16) string {
	if port == 0 {
		return callstats.MethodOther
	}
	return strconv.Itoa(int(port))
}
