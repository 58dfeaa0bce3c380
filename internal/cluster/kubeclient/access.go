package kubeclient

import (
	"context"
	"net/http"
	"strings"

	authorizationv1 "k8s.io/api/authorization/v1"
)

// CanI reports whether the client's own user may perform an action, like kubectl auth can-i.
func (c *Client) CanI(ctx context.Context, action authorizationv1.ResourceAttributes) (bool, error) {
	spec := authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &action}
	return c.review(ctx, "SelfSubjectAccessReview", spec)
}

// CanUser reports whether another user may perform an action. It needs permission to create SubjectAccessReviews.
func (c *Client) CanUser(ctx context.Context, spec authorizationv1.SubjectAccessReviewSpec) (bool, error) {
	return c.review(ctx, "SubjectAccessReview", spec)
}

func (c *Client) review(ctx context.Context, kind string, spec any) (bool, error) {
	version := authorizationv1.SchemeGroupVersion.String()
	request := map[string]any{"apiVersion": version, "kind": kind, "spec": spec}
	var response struct {
		Status authorizationv1.SubjectAccessReviewStatus
	}
	err := c.Send(ctx, http.MethodPost, "/apis/"+version+"/"+strings.ToLower(kind)+"s", nil, request, &response)
	return response.Status.Allowed && !response.Status.Denied, err
}
