package tlsclients

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
)

const node = "n1"

var (
	errRefused = &client.RefusedError{Reason: "invalid signature"}
	errDown    = errors.New("connection refused")
)

// fakeController confirms what a token claims, unless uid or err is set.
type fakeController struct {
	uid      string
	err      error
	latency  time.Duration
	requests atomic.Int32
}

func (c *fakeController) Identify(_ context.Context, token string) (protocol.PodIdentity, error) {
	c.requests.Add(1)
	time.Sleep(c.latency)
	claims, _ := protocol.UnverifiedClaims(token)
	identity := protocol.PodIdentity{UID: claims.Kubernetes.Pod.UID, Expires: time.Unix(int64(claims.Expires), 0)}
	if c.uid != "" {
		identity.UID = c.uid
	}
	return identity, c.err
}

// fixture knows the pod shop/web on this node, and shop/remote on another node.
type fixture struct {
	*tokens
	controller *fakeController
}

func newFixture() *fixture {
	store := kube.NewStore(nodecache.New(nodecache.Options{}), nil)
	store.SetLocalNode(node)
	controller := &fakeController{}
	checks := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "checks"}, []string{"result"})
	f := &fixture{newTokens(controller, node, store, slog.New(slog.DiscardHandler), checks), controller}
	f.addPod("web", node)
	f.addPod("remote", "n2")
	return f
}

func (f *fixture) addPod(name, node string) {
	f.store.Upsert(kube.Convert(podtest.New("shop", name, podtest.UID("uid-"+name), podtest.OnNode(node))))
}

// token returns an unsigned ServiceAccount token of a pod.
func token(pod, node string, life time.Duration) string {
	claims := fmt.Appendf(nil,
		`{"exp":%d,"kubernetes.io":{"namespace":"shop","pod":{"name":%q,"uid":%q},"node":{"name":%q}}}`,
		time.Now().Add(life).Unix(), pod, "uid-"+pod, node)
	return "header." + base64.RawURLEncoding.EncodeToString(claims) + ".signature"
}

func (f *fixture) expect(t *testing.T, token string, code codes.Code, message string) {
	t.Helper()
	caller, err := f.authenticate(metadata.NewIncomingContext(t.Context(), metadata.Pairs("authorization", "Bearer "+token)))
	if got := status.Convert(err); got.Code() != code || !strings.Contains(got.Message(), message) {
		t.Errorf("got %v, want %v with %q", err, code, message)
	}
	var want ads.Identity
	if claims, _ := protocol.UnverifiedClaims(token); code == codes.OK {
		want = ads.Identity{Pod: claims.Pod(), Method: ads.MethodToken}
	}
	if caller.Identity != want {
		t.Errorf("the caller is %+v, want %+v", caller.Identity, want)
	}
}

func (f *fixture) expectRequests(t *testing.T, want int32) {
	t.Helper()
	if got := f.controller.requests.Load(); got != want {
		t.Errorf("the controller got %d requests, want %d", got, want)
	}
}

func TestAuthentication(t *testing.T) {
	valid := token("web", node, time.Hour)
	for _, tt := range []struct {
		name, token string
		uid         string // that the controller reports
		err         error  // of the controller
		code        codes.Code
		message     string
		requests    int32 // for two attempts
	}{
		{name: "valid", token: valid, requests: 1},
		{name: "no node claim", token: token("web", "", time.Hour), requests: 1},
		{name: "no token", code: codes.Unauthenticated, message: "no token"},
		{name: "no JWT", token: "secret", code: codes.Unauthenticated, message: "not bound to a pod"},
		{name: "invalid base64", token: "a.!.c", code: codes.Unauthenticated, message: "not bound to a pod"},
		{name: "no pod claim", token: "a.e30.c", code: codes.Unauthenticated, message: "not bound to a pod"},
		{name: "expired", token: token("web", node, -100*365*24*time.Hour), code: codes.Unauthenticated, message: "expired"},
		{name: "claims another node", token: token("web", "n2", time.Hour), code: codes.Unauthenticated, message: "node n2"},
		{name: "pod on another node", token: token("remote", node, time.Hour), code: codes.Unauthenticated, message: "node n2"},
		{name: "unknown pod", token: token("new", node, time.Hour), code: codes.Unavailable, message: "shop/new"},
		{name: "refused", token: valid, err: errRefused, code: codes.Unauthenticated, message: errRefused.Reason, requests: 1},
		{name: "of another pod", token: valid, uid: "other", code: codes.Unauthenticated, message: "another pod", requests: 1},
		{name: "controller down", token: valid, err: errDown, code: codes.Unavailable, message: errDown.Error(), requests: 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture()
				f.controller.uid, f.controller.err = tt.uid, tt.err
				f.expect(t, tt.token, tt.code, tt.message)
				f.expect(t, tt.token, tt.code, tt.message)
				f.expectRequests(t, tt.requests)
			})
		})
	}
}

func TestAcceptedTokenIsUselessAfterItsPodIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, valid := newFixture(), token("web", node, time.Hour)
		f.expect(t, valid, codes.OK, "")
		f.store.Remove("shop", "web")
		f.expect(t, valid, codes.Unavailable, "shop/web")
	})
}

func TestConcurrentCallsShareOneCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, valid := newFixture(), token("web", node, time.Hour)
		f.controller.latency = time.Second
		var calls sync.WaitGroup
		for range 10 {
			calls.Go(func() { f.expect(t, valid, codes.OK, "") })
		}
		calls.Wait()
		f.expectRequests(t, 1)
	})
}

func TestRefusedTokensAreRateLimitedAndCheckedAgainLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, first, began := newFixture(), token("web", node, time.Hour), time.Now()
		f.controller.err = errRefused
		f.expect(t, first, codes.Unauthenticated, "")
		f.expect(t, token("web", node, 2*time.Hour), codes.Unauthenticated, "")
		if waited := time.Since(began); waited != refusalPause {
			t.Errorf("the second token waited %v, want %v", waited, refusalPause)
		}
		f.controller.err = nil
		f.expect(t, first, codes.Unauthenticated, "")
		time.Sleep(refusalLife)
		f.expect(t, first, codes.OK, "")
	})
}

func TestRememberedTokensAreBounded(t *testing.T) {
	f := newFixture()
	for i := range maxChecked + 10 {
		f.remember(sha256.Sum256(fmt.Append(nil, i)), checked{uid: "uid", expires: time.Now().Add(time.Hour)})
	}
	if len(f.checked) != maxChecked {
		t.Errorf("%d tokens are remembered, want %d", len(f.checked), maxChecked)
	}
}

func TestCallWaitsForItsPod(t *testing.T) {
	const arrival = 1234 * time.Microsecond
	for _, tt := range []struct {
		name, node string
		code       codes.Code
		wait       time.Duration
	}{
		{"local pod", node, codes.OK, arrival},
		{"remote pod", "n2", codes.Unauthenticated, podWait},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, began := newFixture(), time.Now()
				time.AfterFunc(arrival/2, func() { f.addPod("unrelated", node) })
				time.AfterFunc(arrival, func() { f.addPod("new", tt.node) })
				f.expect(t, token("new", "", time.Hour), tt.code, "")
				if waited := time.Since(began); waited != tt.wait {
					t.Errorf("waited %v of simulated time, want %v", waited, tt.wait)
				}
			})
		})
	}
}

func TestFloodOfTokensEvictsNoneOfAnotherNamespace(t *testing.T) {
	f, now, own := newFixture(), time.Now(), sha256.Sum256(nil)
	f.remember(own, checked{uid: "web", namespace: "shop", expires: now.Add(time.Minute)})
	for i := range maxChecked + 10 {
		f.remember(sha256.Sum256(fmt.Append(nil, i)), checked{uid: "uid", namespace: "ads", expires: now.Add(time.Hour)})
	}
	if f.checked[own].uid == "" {
		t.Error("the other namespace's token was evicted")
	}
}
