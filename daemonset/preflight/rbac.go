package preflight

import (
	"context"
	"net/http"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// requiredPermissions lists the RBAC permissions of an agent. The agent cannot work without those marked Missing.
// Without any other permission, one of its components is off.
var requiredPermissions = []struct {
	group, resource string
	verb            string
	without         State
}{
	{"", "pods", "list", Missing}, {"", "pods", "watch", Missing},
	{"", "services", "watch", Missing}, {"", "namespaces", "watch", Missing},
	{"discovery.k8s.io", "endpointslices", "watch", Missing},
	{"gateway.networking.k8s.io", "httproutes", "watch", Note},
	{"gateway.networking.k8s.io", "grpcroutes", "watch", Note},
	{"gateway.networking.k8s.io", "referencegrants", "watch", Note},
	{"", "events", "create", Note},
}

// ownName returns the user name of the caller.
func (c *cluster) ownName(ctx context.Context) (string, error) {
	var r authenticationv1.SelfSubjectReview
	r.APIVersion, r.Kind = "authentication.k8s.io/v1", "SelfSubjectReview"
	err := c.Send(ctx, http.MethodPost, "/apis/authentication.k8s.io/v1/selfsubjectreviews", nil, &r, &r)
	return r.Status.UserInfo.Username, err
}

// checkRBAC checks the RBAC permissions of the agents' service account. In an agent pod the caller is that account,
// which can only review its own permissions. Other callers that cannot create SubjectAccessReviews get an [Unknown]
// finding.
func (c *cluster) checkRBAC(ctx context.Context) {
	who := "system:serviceaccount:" + c.agents + ":fingerpost"
	groups := []string{"system:serviceaccounts", "system:serviceaccounts:" + c.agents, "system:authenticated"}
	lacks := map[State][]string{}
	for _, n := range requiredPermissions {
		action := authorizationv1.ResourceAttributes{Group: n.group, Resource: n.resource, Verb: n.verb}
		allowed, err := c.CanUser(ctx, authorizationv1.SubjectAccessReviewSpec{
			User: who, Groups: groups, ResourceAttributes: &action,
		})
		if kubeclient.Code(err) == http.StatusForbidden {
			if name, e := c.ownName(ctx); e == nil && name == who {
				allowed, err = c.CanI(ctx, action)
			}
		}
		if err != nil {
			c.add("rights of the agents", Unknown, reason(err), "")
			return
		}
		if !allowed {
			what := n.resource
			if n.group != "" {
				what += "." + n.group
			}
			lacks[n.without] = append(lacks[n.without], n.verb+" "+what)
		}
	}
	switch {
	case len(lacks[Missing]) > 0:
		c.add("rights of the agents", Missing, who+" cannot "+strings.Join(append(lacks[Missing], lacks[Note]...), ", "), "reinstall the chart to restore the RBAC roles")
	case len(lacks[Note]) > 0:
		c.add("rights of the agents", Note, who+" cannot "+strings.Join(lacks[Note], ", "), "components that need these permissions are off: reinstall the chart to restore the RBAC roles")
	default:
		c.add("rights of the agents", Good, who+" has all required RBAC permissions", "")
	}
}

// reason formats an error for a finding.
func reason(err error) string {
	if kubeclient.Code(err) == http.StatusForbidden {
		return "missing RBAC permission: " + err.Error()
	}
	return err.Error()
}
