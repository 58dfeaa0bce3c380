package authz_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

func TestCallersReportsAreProposedAndBlockEnforcement(t *testing.T) {
	type rows = []authz.Row
	reported := func(caller mtls.Identity, method string) authz.Row {
		return authz.Row{Workload: cart, Caller: caller, Method: method, Exists: true}
	}
	served := func(row authz.Row) authz.Row { row.Allowed, row.Permitted = 1, true; return row }
	refused := func(row authz.Row) authz.Row { row.Refused = 1; return row }
	permitted := func(row authz.Row) authz.Row { row.Permitted = true; return row }
	get, start, http := reported(web, "a.A/Get"), reported(web, "a.A/Start"), reported(web, callstats.MethodHTTP)
	hidden, noAccount := reported(mtls.Identity{}, get.Method), start
	noAccount.Caller.ServiceAccount = ""
	for name, c := range map[string]struct {
		servers, callers, history rows
		enforced, byService       bool
		rules                     string
		breaks                    bool
	}{
		"confirmed": {servers: rows{served(get)}, callers: rows{get}, history: rows{get}, rules: "from-web[{a.A [Get]}]"},
		"startup call": {
			servers: rows{served(get)}, callers: rows{start},
			rules: "from-web[{a.A [Get]}] reported-by-web[{a.A [Start]}]", breaks: true,
		},
		"one agent knows the account": {callers: rows{noAccount, permitted(start)}, rules: "reported-by-web[{a.A [Start]}]"},
		"not evaluated":               {history: rows{start}, rules: "reported-by-web[{a.A [Start]}]", breaks: true},
		"denied":                      {servers: rows{refused(start)}, callers: rows{start}, enforced: true},
		"denied before shadow mode":   {servers: rows{refused(start)}, callers: rows{start}, breaks: true},
		"perhaps denied":              {callers: rows{start}, enforced: true, breaks: true},
		"not a method":                {callers: rows{reported(web, "a.A/*"), reported(web, "TCP:5432"), http}, breaks: true},
		"two hidden callers":          {servers: rows{served(hidden)}, callers: rows{hidden}, breaks: true},
		"HTTP":                        {servers: rows{served(http)}, rules: "from-web[] allCalls"},
		"by service": {
			servers: rows{served(get)}, callers: rows{permitted(start)}, byService: true, rules: "from-web[{a.A [*]}]",
		},
		"by service, with a denial": {
			servers: rows{served(get), refused(start)}, enforced: true, byService: true, rules: "from-web[{a.A [Get]}]",
		},
	} {
		policy := authz.New("shop", "p", authz.ModeShadow, authz.TargetOf(cart)).View()
		if c.enforced {
			policy.Mode = authz.ModeEnforce
		}
		r := authz.Report{
			Namespace: "shop",
			Policies:  []authz.PolicyView{policy},
			Workloads: []authz.Workload{{Name: cart, Pods: 1, TLS: 1, Reporting: 1}},
			Rows:      c.servers,
		}
		r.Add(&authz.Report{CallerRows: c.callers})
		r.Compact()
		r.IncludeCallers(c.history)
		var rules []string
		for _, rule := range r.Propose(c.byService)[0].Spec.Rules {
			if rules = append(rules, fmt.Sprint(rule.Name, rule.GRPC)); rule.AllCalls != nil {
				rules = append(rules, "allCalls")
			}
		}
		breaks := slices.ContainsFunc(r.Rows, func(row authz.Row) bool { return r.WouldBreak(&row) })
		if got := strings.Join(rules, " "); got != c.rules || breaks != c.breaks {
			t.Errorf("%s: rules %q, want %q; enforcement breaks calls: %t", name, got, c.rules, breaks)
		}
	}
}

// Only the nodes of a call's server and caller evaluate it. If one is missing, the history of any other node has the call.
func TestHistoryStandsInForAgentsThatWereNotHeard(t *testing.T) {
	observed := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		since      time.Time // zero if the server's agent was not queried
		unanswered []string
		wantRows   int
	}{
		"all agents responded":     {since: observed},
		"an agent did not respond": {since: observed, unanswered: []string{"n2"}, wantRows: 1},
		"only another node":        {wantRows: 1},
	} {
		r := authz.Report{
			Namespace:  "shop",
			Policies:   []authz.PolicyView{authz.New("shop", "p", authz.ModeShadow, authz.TargetOf(cart)).View()},
			Workloads:  []authz.Workload{{Name: cart, Pods: 1, TLS: 1, Since: c.since}},
			Unanswered: c.unanswered,
		}
		r.IncludeCallers([]authz.Row{{Workload: cart, Caller: web, Method: "a.A/Get", Exists: true}})
		if len(r.Rows) != c.wantRows || c.wantRows > 0 && !r.WouldBreak(&r.Rows[0]) {
			t.Errorf("%s: got %+v, want %d calls that block enforcement", name, r.Rows, c.wantRows)
		}
	}
}

func TestPolicyIsInvalidIfAnyAgentCannotReadIt(t *testing.T) {
	r := authz.Report{Policies: []authz.PolicyView{{Name: "p", Version: "1"}}}
	r.Add(&authz.Report{Policies: []authz.PolicyView{{Name: "p", Version: "1", Error: "unknown field"}}})
	if r.Policies[0].Error != "unknown field" {
		t.Errorf("got %+v", r.Policies)
	}
}
