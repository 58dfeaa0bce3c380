// Package tokens resolves a projected service account token to its pod, using the TokenReview API.
package tokens

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

const (
	// maxReviews limits concurrent TokenReviews. Additional requests wait, and their clients take turns.
	maxReviews = 32
	// maxCached has room for the current and the previous token of 5,000 agents.
	maxCached = 12_000
	// evictionBatch is the number of entries that one scan of the cache frees.
	evictionBatch = maxCached / 64
)

// Keys in the TokenReview's user extras for a pod-bound token.
const (
	extraPod  = "authentication.kubernetes.io/pod-name"
	extraUID  = "authentication.kubernetes.io/pod-uid"
	extraNode = "authentication.kubernetes.io/node-name"
)

// RefusedError explains why a token does not authenticate a pod.
type RefusedError struct{ Reason string }

func (e *RefusedError) Error() string { return e.Reason }

func refused(format string, args ...any) error { return &RefusedError{fmt.Sprintf(format, args...)} }

// Reviewer validates tokens. It is safe for concurrent use.
type Reviewer struct {
	api       *kubeclient.Client
	reviews   *fairshare.Semaphore
	cacheTime time.Duration

	// mu protects accepted.
	mu       sync.Mutex
	accepted map[[sha256.Size]byte]accepted
}

type accepted struct {
	identity protocol.PodIdentity
	until    time.Time
}

// New returns a reviewer. api must be permitted to create TokenReviews. Accepted tokens are cached for cacheTime, even
// if their pod is deleted in the meantime.
func New(api *kubeclient.Client, cacheTime time.Duration) *Reviewer {
	return &Reviewer{
		api:       api,
		cacheTime: cacheTime,
		reviews:   fairshare.NewSemaphore(maxReviews),
		accepted:  map[[sha256.Size]byte]accepted{},
	}
}

// Identify returns the pod that a token with the audience [protocol.Audience] is bound to. It returns a [*RefusedError]
// if the token is invalid, and another error if the review could not be completed. client names who sent the token.
func (r *Reviewer) Identify(ctx context.Context, client, token string) (protocol.PodIdentity, error) {
	now := time.Now()
	expires, err := checkClaims(token, now)
	if err != nil {
		return protocol.PodIdentity{}, err
	}
	key := sha256.Sum256([]byte(token))
	if identity, ok := r.lookUp(key, now); ok {
		return identity, nil
	}
	if err := r.reviews.Acquire(ctx, client); err != nil {
		return protocol.PodIdentity{}, fmt.Errorf("too many concurrent token reviews: %w", err)
	}
	defer r.reviews.Release()
	review := &authenticationv1.TokenReview{
		TypeMeta: metav1.TypeMeta{APIVersion: "authentication.k8s.io/v1", Kind: "TokenReview"},
		Spec:     authenticationv1.TokenReviewSpec{Token: token, Audiences: []string{protocol.Audience}},
	}
	result := &authenticationv1.TokenReview{}
	if err := r.api.Send(ctx, http.MethodPost, "/apis/authentication.k8s.io/v1/tokenreviews", nil, review, result); err != nil {
		return protocol.PodIdentity{}, fmt.Errorf("TokenReview failed: %w", err)
	}
	identity, err := readReview(&result.Status)
	if err != nil {
		return protocol.PodIdentity{}, err
	}
	identity.Expires = expires
	r.keep(key, accepted{identity, minTime(now.Add(r.cacheTime), expires)}, now)
	return identity, nil
}

func readReview(s *authenticationv1.TokenReviewStatus) (protocol.PodIdentity, error) {
	if !s.Authenticated {
		if s.Error != "" {
			return protocol.PodIdentity{}, refused("the API server rejected the token: %s", s.Error)
		}
		return protocol.PodIdentity{}, refused("the API server rejected the token: it is invalid, belongs to another cluster, or its pod was deleted")
	}
	// An API server without audience support omits the audiences.
	if !slices.Contains(s.Audiences, protocol.Audience) {
		return protocol.PodIdentity{}, refused("the token is not for the audience %q", protocol.Audience)
	}
	account, ok := strings.CutPrefix(s.User.Username, "system:serviceaccount:")
	namespace, name, both := strings.Cut(account, ":")
	if !ok || !both {
		return protocol.PodIdentity{}, refused("the token belongs to %q, which is not a service account", s.User.Username)
	}
	identity := protocol.PodIdentity{
		Namespace: namespace, ServiceAccount: name,
		Pod: only(s.User.Extra[extraPod]), UID: only(s.User.Extra[extraUID]), Node: only(s.User.Extra[extraNode]),
	}
	if identity.Pod == "" || identity.UID == "" {
		return protocol.PodIdentity{}, refused("the token of service account %s/%s is not bound to a pod; use a projected volume instead of kubectl create token or a Secret", namespace, name)
	}
	return identity, nil
}

func only(values authenticationv1.ExtraValue) string {
	if len(values) != 1 {
		return ""
	}
	return values[0]
}

// checkClaims returns the token's expiry. It rejects obviously invalid tokens to save a TokenReview, but does not
// verify the signature.
func checkClaims(token string, now time.Time) (expires time.Time, err error) {
	if token == "" {
		return time.Time{}, refused("missing token")
	}
	claims, ok := protocol.UnverifiedClaims(token)
	if !ok {
		return time.Time{}, refused("not a service account token")
	}
	expires = time.Unix(int64(claims.Expires), 0)
	switch {
	case claims.Expires == 0:
		return time.Time{}, refused("the token never expires, so it is not bound to a pod; use a projected volume")
	case now.After(expires):
		return time.Time{}, refused("the token expired at %s; reread the token file on each use, because the kubelet rotates it", expires.UTC().Format(time.RFC3339))
	case !slices.Contains(claims.Audiences, protocol.Audience):
		return time.Time{}, refused("the token is for the audience %.100q; set the projected volume's audience to %q", strings.Join(claims.Audiences, ", "), protocol.Audience)
	}
	return expires, nil
}

func (r *Reviewer) lookUp(key [sha256.Size]byte, now time.Time) (protocol.PodIdentity, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	a, ok := r.accepted[key]
	return a.identity, ok && now.Before(a.until)
}

// keep caches an accepted token. If the cache is full, it evicts expired entries first, then as in [fairshare.Trim].
func (r *Reviewer) keep(key [sha256.Size]byte, a accepted, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.accepted) >= maxCached {
		maps.DeleteFunc(r.accepted, func(_ [sha256.Size]byte, old accepted) bool { return !now.Before(old.until) })
		namespaceOf := func(key [sha256.Size]byte) string { return r.accepted[key].identity.Namespace }
		byExpiry := func(a, b accepted) int { return a.until.Compare(b.until) }
		fairshare.TrimMap(r.accepted, maxCached-evictionBatch, namespaceOf, byExpiry)
	}
	r.accepted[key] = a
}

func minTime(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// IsRefused reports whether err was caused by an invalid token.
func IsRefused(err error) bool {
	var r *RefusedError
	return errors.As(err, &r)
}
