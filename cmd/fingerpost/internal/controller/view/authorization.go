package view

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"maps"
	"sync"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

const (
	// decisionTTL is how long an authorization decision is cached.
	decisionTTL = 10 * time.Second
	// maxDecisions is the maximum number of cached decisions.
	maxDecisions = 4096
)

// accessCache authorizes users with SubjectAccessReviews and caches the results. It is safe for concurrent use.
type accessCache struct {
	api *kubeclient.Client

	// mu protects decisions.
	mu        sync.Mutex
	decisions map[accessKey]accessDecision
}

// accessKey identifies a review. A hash stands for its content, whose length the user chooses.
type accessKey struct {
	user string
	hash [sha256.Size]byte
}

type accessDecision struct {
	allowed bool
	expires time.Time
}

func newAccessCache(api *kubeclient.Client) *accessCache {
	return &accessCache{api: api, decisions: map[accessKey]accessDecision{}}
}

// mayListPods reports whether a user may list pods in a namespace, or in all namespaces if it is empty.
func (c *accessCache) mayListPods(ctx context.Context, u *user, namespace string) (bool, error) {
	spec := authorizationv1.SubjectAccessReviewSpec{
		User: u.name, UID: u.uid, Groups: u.groups, Extra: map[string]authorizationv1.ExtraValue{},
		ResourceAttributes: &authorizationv1.ResourceAttributes{Namespace: namespace, Verb: "list", Version: "v1", Resource: "pods"},
	}
	for key, values := range u.extra {
		spec.Extra[key] = values
	}
	text, err := json.Marshal(spec)
	if err != nil {
		return false, err
	}
	key := accessKey{u.name, sha256.Sum256(text)}
	c.mu.Lock()
	d, known := c.decisions[key]
	c.mu.Unlock()
	if known && time.Now().Before(d.expires) {
		return d.allowed, nil
	}
	allowed, err := c.api.CanUser(ctx, spec)
	if err != nil {
		return false, err
	}
	c.add(key, accessDecision{allowed, time.Now().Add(decisionTTL)})
	return allowed, nil
}

func (c *accessCache) add(key accessKey, d accessDecision) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.decisions) >= maxDecisions {
		maps.DeleteFunc(c.decisions, func(_ accessKey, d accessDecision) bool { return now.After(d.expires) })
	}
	userOf := func(key accessKey) string { return key.user }
	byExpiry := func(a, b accessDecision) int { return a.expires.Compare(b.expires) }
	fairshare.TrimMap(c.decisions, maxDecisions-1, userOf, byExpiry)
	c.decisions[key] = d
}
