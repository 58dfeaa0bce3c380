package tokens_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/tokens"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

type reviewStatus = authenticationv1.TokenReviewStatus

const extraUID = "authentication.kubernetes.io/pod-uid"

var expiry = time.Now().Add(time.Hour).Truncate(time.Second)

func token(expires int64, audienceJSON string) string {
	claims := fmt.Appendf(nil, `{"exp":%d,"aud":%s}`, expires, audienceJSON)
	return "header." + base64.RawURLEncoding.EncodeToString(claims) + ".signature"
}

var (
	ownAudience = `["` + protocol.Audience + `"]`
	validToken  = token(expiry.Unix(), ownAudience)
)

// newReviewer returns a reviewer whose API server accepts the pod shop/cart-0, unless edit changes its response. The
// API server fails if edit is nil.
func newReviewer(t *testing.T, cacheTime time.Duration, edit func(*reviewStatus)) (*tokens.Reviewer, *atomic.Int32) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		var review authenticationv1.TokenReview
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil || edit == nil {
			http.Error(w, "unavailable", http.StatusServiceUnavailable)
			return
		}
		review.Status = reviewStatus{Authenticated: true, Audiences: review.Spec.Audiences, User: authenticationv1.UserInfo{
			Username: "system:serviceaccount:shop:cart",
			Extra: map[string]authenticationv1.ExtraValue{
				"authentication.kubernetes.io/pod-name":  {"cart-0"},
				"authentication.kubernetes.io/node-name": {"n1"},
				extraUID:                                 {"uid"},
			},
		}}
		edit(&review.Status)
		_ = json.NewEncoder(w).Encode(review)
	}))
	t.Cleanup(server.Close)
	api, err := kubeclient.New(&rest.Config{Host: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(api.Close)
	return tokens.New(api, cacheTime), &requests
}

func accept(*reviewStatus) {}

func TestTokenIdentifiesItsPod(t *testing.T) {
	reviewer, _ := newReviewer(t, 0, accept)
	want := protocol.PodIdentity{Namespace: "shop", Pod: "cart-0", UID: "uid", ServiceAccount: "cart", Node: "n1", Expires: time.Unix(expiry.Unix(), 0)}
	for _, audience := range []string{ownAudience, `"` + protocol.Audience + `"`, `["other","` + protocol.Audience + `"]`} {
		if got, err := reviewer.Identify(t.Context(), "agent", token(expiry.Unix(), audience)); err != nil || got != want {
			t.Errorf("audience %s: got %+v, %v; want %+v", audience, got, err, want)
		}
	}
}

func TestInvalidClaimsAreRefusedWithoutARequest(t *testing.T) {
	reviewer, requests := newReviewer(t, 0, accept)
	for name, token := range map[string]string{
		"empty":          "",
		"not a JWT":      "secret",
		"invalid claims": "a.!.c",
		"too long":       validToken + strings.Repeat("x", protocol.MaxTokenLength),
		"no expiry":      token(0, ownAudience),
		"expired":        token(1, ownAudience),
		"other audience": token(expiry.Unix(), `["api"]`),
	} {
		if _, err := reviewer.Identify(t.Context(), "agent", token); !tokens.IsRefused(err) || requests.Load() != 0 {
			t.Errorf("%s: %v after %d requests", name, err, requests.Load())
		}
	}
}

func TestReviewThatNamesNoPodIsRefusedAndNotCached(t *testing.T) {
	for name, edit := range map[string]func(*reviewStatus){
		"not authenticated":  func(s *reviewStatus) { s.Authenticated = false },
		"audience ignored":   func(s *reviewStatus) { s.Audiences = nil },
		"user":               func(s *reviewStatus) { s.User.Username = "oidc:shop:cart" },
		"not bound to a pod": func(s *reviewStatus) { s.User.Extra = nil },
		"two pods":           func(s *reviewStatus) { s.User.Extra[extraUID] = authenticationv1.ExtraValue{"a", "b"} },
	} {
		reviewer, requests := newReviewer(t, time.Hour, edit)
		for want := int32(1); want <= 2; want++ {
			if _, err := reviewer.Identify(t.Context(), "agent", validToken); !tokens.IsRefused(err) || requests.Load() != want {
				t.Errorf("%s: %v after %d requests", name, err, requests.Load())
			}
		}
	}
}

func TestAPIServerFailureIsNotARefusal(t *testing.T) {
	reviewer, _ := newReviewer(t, 0, nil)
	if _, err := reviewer.Identify(t.Context(), "agent", validToken); err == nil || tokens.IsRefused(err) {
		t.Errorf("got %v", err)
	}
}

func TestOnlyTheSameTokenIsAcceptedFromTheCache(t *testing.T) {
	for _, tc := range []struct {
		cacheTime    time.Duration
		second       string
		wantRequests int32
	}{
		{time.Hour, validToken, 1},
		{time.Hour, validToken + "-other-signature", 2},
		{0, validToken, 2},
	} {
		reviewer, requests := newReviewer(t, tc.cacheTime, accept)
		for _, token := range []string{validToken, tc.second} {
			if _, err := reviewer.Identify(t.Context(), "agent", token); err != nil {
				t.Fatal(err)
			}
		}
		if got := requests.Load(); got != tc.wantRequests {
			t.Errorf("%+v: %d requests", tc, got)
		}
	}
}
