package budgetcheck

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	aboutRoutes = "routes"
	// reasonOverBudget is the reason with which agents refuse a route that does not fit.
	reasonOverBudget = "BudgetExceeded"
	// statusPatience is how long the agents may take to write the status of a changed route. They usually take a second.
	statusPatience = 15 * time.Second
)

// routeStatus is the status that controllers have written to a route.
type routeStatus struct {
	uid     string
	changed time.Time // of the last change other than to the status
	parents []gatewayv1.RouteParentStatus
}

func decodeStatus(uid string, data []byte) routeStatus {
	var o struct {
		Metadata metav1.ObjectMeta
		Status   gatewayv1.RouteStatus
	}
	_ = json.Unmarshal(data, &o) // an unreadable status counts as none
	s := routeStatus{uid: uid, changed: o.Metadata.CreationTimestamp.Time, parents: o.Status.Parents}
	for _, entry := range o.Metadata.ManagedFields {
		if entry.Subresource == "" && entry.Time != nil && entry.Time.After(s.changed) {
			s.changed = entry.Time.Time
		}
	}
	return s
}

// ofAgents returns the agents' conditions for the route's current generation.
func (s routeStatus) ofAgents(r *nodecache.Route) (conditions []metav1.Condition) {
	for _, p := range s.parents {
		for _, c := range p.Conditions {
			if p.ControllerName == gateway.Controller && c.ObservedGeneration == r.Generation {
				conditions = append(conditions, c)
			}
		}
	}
	return conditions
}

// reportRoutes adds the problems in the routes' status to r. Without agents, the routes may be meant for another mesh,
// so only a status that agents have written counts.
func (c *checker) reportRoutes(ctx context.Context, r *preflight.Report, isInstalled bool) {
	var problems []diagnosis.Problem
	var unconfirmed []string
	for _, s := range c.routes {
		route := c.dir.Route(s.uid)
		if route == nil || route.Refused != "" { // see reportBudgets
			continue
		}
		if r.Namespace != "" && route.Namespace != r.Namespace {
			continue
		}
		conditions := s.ofAgents(route)
		var found []diagnosis.Problem
		if isInstalled && len(conditions) == 0 {
			conditions = c.predictConditions(ctx, route)
			isOverdue := time.Since(s.changed) > statusPatience
			if isOverdue && slices.ContainsFunc(route.Parents, nodecache.RouteParent.IsService) {
				unconfirmed = append(unconfirmed, route.Kind.String()+" "+route.Key().String())
			}
			found = c.diagnoseParents(ctx, route, s)
		}
		subject := diagnosis.Subject{Namespace: route.Namespace, Workload: route.Kind.String() + "/" + route.Name}
		for _, p := range append(found, diagnoseConditions(conditions)...) {
			problems = append(problems, p.For(subject))
		}
	}
	for _, p := range diagnosis.Merge(problems) {
		r.AddProblem(aboutRoutes, p)
	}
	if len(unconfirmed) > 0 {
		r.Findings = append(r.Findings, preflight.Finding{
			About: "route status",
			State: preflight.Unknown,
			Found: "the agents have written no current status to " + format.Abbreviate(unconfirmed),
			Means: "the agents may not have read these routes: if this lasts more than 2 minutes, check their RBAC permissions and logs",
		})
	}
}

// predictConditions returns the conditions that the agents will write, or nil if an input could not be read.
func (c *checker) predictConditions(ctx context.Context, r *nodecache.Route) (conditions []metav1.Condition) {
	for _, p := range r.Parents {
		if p.IsService() && c.dir.HasService(p.Name) {
			c.readPods(ctx, p.Name.Namespace) // they can mark or exclude a port
		}
	}
	if c.err != nil {
		return nil
	}
	for _, p := range report.ParentStatuses(r, c.dir) {
		conditions = append(conditions, p.Conditions...)
	}
	return conditions
}

func diagnoseConditions(conditions []metav1.Condition) (problems []diagnosis.Problem) {
	for _, c := range conditions {
		var p diagnosis.Problem
		switch kind := gatewayv1.RouteConditionType(c.Type); {
		case kind == gatewayv1.RouteConditionAccepted && c.Reason == reasonOverBudget:
			p = diagnosis.LimitExceeded.Raise("the route is not accepted (%s)", c.Reason)
		case kind == gatewayv1.RouteConditionAccepted && c.Status == metav1.ConditionFalse:
			p = diagnosis.RouteIgnored.Raise("the route is not accepted (%s)", c.Reason)
		case kind == gatewayv1.RouteConditionResolvedRefs && c.Status == metav1.ConditionFalse:
			p = diagnosis.RouteUnresolved.Raise("the route has an invalid backend (%s)", c.Reason)
		case kind == gatewayv1.RouteConditionPartiallyInvalid && c.Status == metav1.ConditionTrue:
			p = diagnosis.RouteUnresolved.Raise("the route has an invalid rule (%s)", c.Reason)
		default:
			continue
		}
		problems = append(problems, p.Quoting(c.Message))
	}
	return problems
}

// diagnoseParents finds the parents that are meant to be a Service, but lack its group or kind. Agents leave such a parent
// to a Gateway controller, so the route gets no status at all.
func (c *checker) diagnoseParents(ctx context.Context, r *nodecache.Route, s routeStatus) (problems []diagnosis.Problem) {
	for _, p := range r.Parents {
		if p.IsService() || len(s.parents) > 0 {
			continue
		}
		namesService := p.Kind == "Gateway" && c.dir.Service(p.Name) != nil // Gateway is the default kind
		isOtherAPI := p.Group != gateway.Group && strings.Contains(p.Group, ".")
		isMisspelled := strings.EqualFold(p.Kind, "Service") && !isOtherAPI
		if isMisspelled || namesService && c.lacksGateway(ctx, p.Name) {
			problem := diagnosis.RouteIgnored.Raise("the parent %s has the group %q and the kind %s, which is not a Service", p.Name, p.Group, p.Kind)
			problems = append(problems, problem.Advising(`set group: "" and kind: Service in parentRefs`))
		}
	}
	return problems
}

func (c *checker) lacksGateway(ctx context.Context, name nodecache.Name) bool {
	path := "/apis/" + gateway.Group + "/v1/namespaces/" + url.PathEscape(name.Namespace) + "/gateways/" + url.PathEscape(name.Name)
	return kubeclient.Code(c.api.Get(ctx, path, nil)) == http.StatusNotFound
}
