package tlsclients

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/xds/ads"
)

const (
	// podWait is how long a client waits for its pod to appear in the agent's cache.
	podWait = 20 * time.Second
	// maxWaiting limits the calls that wait for their pod, for each [tokens.tenantAt]. Additional clients must
	// reconnect. The budget limits all of them together.
	maxWaiting = 1024
	// maxChecked limits the token cache. Each pod has a current and a previous token.
	maxChecked = 4096
	// refusalPause delays a pod's next token check after a refusal, so that a pod cannot make the agent flood the
	// controller.
	refusalPause = time.Second
	// refusalLife is how long a refusal is cached.
	refusalLife = time.Minute
	// maxLogged limits the set that deduplicates log lines.
	maxLogged = 1024
)

// Identifier resolves a token to the pod that it is bound to. It returns a [*client.RefusedError] if there is none.
type Identifier interface {
	Identify(ctx context.Context, token string) (protocol.PodIdentity, error)
}

// tokens authenticates gRPC callers by their bearer tokens.
//
//	header ─▶ pod named in the token ─▶ on this node? ─▶ cached? ─▶ verified by the controller
//
// A verified token stays valid until it expires or its pod is deleted, so clients can reconnect while the controller is
// down.
type tokens struct {
	controller Identifier
	node       string
	store      *kube.Store
	log        *slog.Logger
	checks     *prometheus.CounterVec // by result
	file       *statedir.File[[]remembered]
	accepted   atomic.Uint64 // counts accepted tokens, to trigger a save

	// mu guards the fields below.
	mu       sync.Mutex
	checked  map[[sha256.Size]byte]checked
	checking map[string]chan struct{} // by address and pod; closed when the next token may be checked
	logged   map[string]struct{}
	waiting  map[intake.Tenant]int // calls that wait for their pod
}

// checked is the controller's verdict on a token.
type checked struct {
	uid    string // the pod's UID; empty if the token was refused
	reason string
	// namespace is charged for the entry. It is empty for refused tokens, and for those from the state file.
	namespace string
	expires   time.Time
}

func newTokens(controller Identifier, node string, store *kube.Store, log *slog.Logger, checks *prometheus.CounterVec) *tokens {
	return &tokens{
		controller: controller, node: node, store: store, log: log, checks: checks, waiting: map[intake.Tenant]int{},
		checked: map[[sha256.Size]byte]checked{}, checking: map[string]chan struct{}{}, logged: map[string]struct{}{},
	}
}

// authenticate returns the caller of a gRPC call. An error is the status to return to the caller.
func (t *tokens) authenticate(ctx context.Context) (ads.Caller, error) {
	pod, err := t.findPod(ctx)
	if err == nil {
		return ads.Caller{Identity: ads.Identity{Pod: pod, Method: ads.MethodToken}}, nil
	}
	return ads.Caller{}, err
}

// findPod returns "namespace/name" of the caller's pod.
func (t *tokens) findPod(ctx context.Context) (string, error) {
	token := ads.BearerToken(ctx)
	if token == "" {
		return "", t.refuse(ctx, "", "no token was sent; proxyless gRPC clients need the environment variable GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS=true")
	}
	c, ok := protocol.UnverifiedClaims(token)
	switch {
	case !ok || c.Kubernetes.Pod.UID == "":
		return "", t.refuse(ctx, "", "the token is not bound to a pod; mount a token with a projected volume")
	case c.Expires < float64(time.Now().Unix()):
		return "", t.refuse(ctx, c.Pod(), "the token expired at "+time.Unix(int64(c.Expires), 0).UTC().Format(time.RFC3339)+"; the client must reread the token file, which the kubelet renews")
	case c.Kubernetes.Node.Name != "" && c.Kubernetes.Node.Name != t.node:
		return "", t.refuse(ctx, c.Pod(), "the pod is on node "+c.Kubernetes.Node.Name+", but this agent serves node "+t.node)
	}
	record, err := t.waitPod(ctx, &c)
	if err != nil {
		return "", err
	}
	if record.Node != t.node {
		return "", t.refuse(ctx, c.Pod(), "the pod is on node "+record.Node+", but this agent serves node "+t.node)
	}
	result, err := t.check(ctx, token, &c)
	switch {
	case err != nil:
		return "", err
	case result.uid == "":
		return "", t.refuse(ctx, c.Pod(), result.reason)
	case result.uid != record.UID:
		return "", t.refuse(ctx, c.Pod(), "the token belongs to another pod")
	}
	return record.String(), nil
}

// waitPod waits until the pod named in a token is in the store, and returns it.
func (t *tokens) waitPod(ctx context.Context, c *protocol.Claims) (*kube.Record, error) {
	unknown := status.Errorf(codes.Unavailable, "pod %.300s (UID %.100s) is not known to the agent; reconnect", c.Pod(), c.Kubernetes.Pod.UID)
	if r := t.store.WithUID(c.Kubernetes.Pod.UID); r != nil {
		return r, nil
	}
	tenant := t.tenantOf(ctx)
	defer t.addWaiting(tenant, -1)
	if t.addWaiting(tenant, 1) > maxWaiting {
		return nil, unknown
	}
	ctx, cancel := context.WithTimeout(ctx, podWait)
	defer cancel()
	for {
		changed := t.store.LocalChanged()
		if r := t.store.WithUID(c.Kubernetes.Pod.UID); r != nil {
			return r, nil
		}
		if ctx.Err() != nil {
			return nil, unknown
		}
		select {
		case <-changed:
		case <-ctx.Done(): // check once more: pods on other nodes trigger no signal
		}
	}
}

// addWaiting changes the number of a tenant's waiting calls, and returns the result.
func (t *tokens) addWaiting(tenant intake.Tenant, by int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting[tenant] += by
	if t.waiting[tenant] == 0 {
		delete(t.waiting, tenant)
	}
	return t.waiting[tenant]
}

// tenantAt returns the tenant of a client that has not authenticated yet: the namespace of the pod at its address, or
// else the address.
func (t *tokens) tenantAt(address netip.Addr) intake.Tenant {
	for _, pod := range t.store.AllAt(address) {
		if !pod.HostNetwork {
			return intake.Tenant{Name: pod.Namespace}
		}
	}
	return intake.Tenant{Name: address.String()}
}

// tenantOf is tenantAt for a gRPC peer.
func (t *tokens) tenantOf(ctx context.Context) intake.Tenant {
	remote, _ := remoteAddress(ctx)
	return t.tenantAt(remote.Addr())
}

// check returns the controller's verdict on a token, from the cache if possible. Only one token per pod is verified at
// a time.
func (t *tokens) check(ctx context.Context, token string, c *protocol.Claims) (checked, error) {
	key, turn := sha256.Sum256([]byte(token)), addressOf(ctx)+" "+c.Kubernetes.Pod.UID
	for {
		t.mu.Lock()
		result, known := t.checked[key]
		if known && time.Now().Before(result.expires) {
			t.mu.Unlock()
			t.checks.WithLabelValues("remembered").Inc()
			return result, nil
		}
		other := t.checking[turn]
		if other == nil {
			t.checking[turn] = make(chan struct{})
		}
		t.mu.Unlock()
		if other == nil {
			return t.verify(ctx, token, key, turn)
		}
		select {
		case <-other:
		case <-ctx.Done():
			return checked{}, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// verify has the controller verify a token, and caches the result.
func (t *tokens) verify(ctx context.Context, token string, key [sha256.Size]byte, turn string) (checked, error) {
	identity, err := t.controller.Identify(ctx, token)
	var refused *client.RefusedError
	result := checked{uid: identity.UID, namespace: identity.Namespace, expires: identity.Expires}
	switch {
	case errors.As(err, &refused):
		t.checks.WithLabelValues("refused").Inc()
		result = checked{reason: refused.Reason, expires: time.Now().Add(refusalLife)}
		time.AfterFunc(refusalPause, func() { t.endTurn(turn) })
	case err != nil:
		t.checks.WithLabelValues("unavailable").Inc()
		t.endTurn(turn)
		t.logOnce(err.Error(), func() { t.log.Warn("failed to verify client tokens", "error", err) })
		return checked{}, status.Errorf(codes.Unavailable, "the agent failed to verify the token: %v; reconnect", err)
	default:
		t.checks.WithLabelValues("accepted").Inc()
		defer t.endTurn(turn)
	}
	t.remember(key, result)
	return result, nil
}

func (t *tokens) endTurn(turn string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.checking[turn])
	delete(t.checking, turn)
}

func (t *tokens) remember(key [sha256.Size]byte, result checked) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.checked) >= maxChecked {
		now := time.Now()
		maps.DeleteFunc(t.checked, func(_ [sha256.Size]byte, c checked) bool { return now.After(c.expires) })
		namespaceOf := func(key [sha256.Size]byte) string { return t.checked[key].namespace }
		fairshare.TrimMap(t.checked, maxChecked-1, namespaceOf, func(a, b checked) int { return a.expires.Compare(b.expires) })
	}
	t.checked[key] = result
	if result.uid != "" {
		t.accepted.Add(1)
	}
}

// refuse returns the status for an unauthenticated client, and logs each distinct refusal once.
func (t *tokens) refuse(ctx context.Context, pod, reason string) error {
	// Both may contain the unverified claims of any client on the network.
	pod, reason = fmt.Sprintf("%.300s", pod), fmt.Sprintf("%.500s", reason)
	address := addressOf(ctx)
	t.logOnce(address+" "+pod+" "+reason, func() {
		t.log.Warn("rejected client", "address", address, "pod", pod, "reason", reason)
	})
	return status.Errorf(codes.Unauthenticated, "the agent rejected this client: %s", reason)
}

// logOnce calls log the first time that it sees text.
func (t *tokens) logOnce(text string, log func()) {
	t.mu.Lock()
	_, known := t.logged[text]
	if len(t.logged) >= maxLogged {
		clear(t.logged)
	}
	t.logged[text] = struct{}{}
	t.mu.Unlock()
	if !known {
		log()
	}
}

// addressOf returns the IP address of a caller.
func addressOf(ctx context.Context) string {
	remote, _ := remoteAddress(ctx)
	return remote.Addr().String()
}

func remoteAddress(ctx context.Context) (netip.AddrPort, bool) {
	if p, ok := peer.FromContext(ctx); ok {
		if a, ok := p.Addr.(*net.TCPAddr); ok {
			return a.AddrPort(), true
		}
	}
	return netip.AddrPort{}, false
}
