package preflight

import (
	"context"
	"net/http"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// neededRights are the rights of an agent. Without one that is Missing the agent cannot work; without
// another one a part of the agent is off.
var neededRights = []struct {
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

// ownName returns the name of the account that asks.
func (c *cluster) ownName(ctx context.Context) (string, error) {
	var r authenticationv1.SelfSubjectReview
	r.APIVersion, r.Kind = "authentication.k8s.io/v1", "SelfSubjectReview"
	err := c.Send(ctx, http.MethodPost, "/apis/authentication.k8s.io/v1/selfsubjectreviews", nil, &r, &r)
	return r.Status.UserInfo.Username, err
}

// checkRights checks the rights of the agents' service account. That account itself, in an agent's pod, may only ask
// for its own rights. Other accounts that may not look get no result.
func (c *cluster) checkRights(ctx context.Context) {
	who := "system:serviceaccount:" + c.agents + ":fingerpost"
	groups := []string{"system:serviceaccounts", "system:serviceaccounts:" + c.agents, "system:authenticated"}
	lacks := map[State][]string{}
	for _, n := range neededRights {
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
		c.add("rights of the agents", Missing, who+" may not "+strings.Join(append(lacks[Missing], lacks[Note]...), ", "), "install the chart again, which has the roles")
	case len(lacks[Note]) > 0:
		c.add("rights of the agents", Note, who+" may not "+strings.Join(lacks[Note], ", "), "the parts for which they are stay off: install the chart again, which has the roles")
	default:
		c.add("rights of the agents", Good, who+" may all that is needed", "")
	}
}

// reason returns the text of an error for a finding.
func reason(err error) string {
	if kubeclient.Code(err) == http.StatusForbidden {
		return "no right: " + err.Error()
	}
	return err.Error()
}
