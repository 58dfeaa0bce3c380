package tlsclients

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/statedir"
	"github.com/fingerpost/fingerpost/xds/ads"
)

const (
	// podWait is how long a client waits until the agent knows its pod.
	podWait = 20 * time.Second
	// maxWaiting bounds the calls that wait for their pod. Further ones have to connect again.
	maxWaiting = 1024
	// maxChecked bounds the tokens that are remembered: a pod has one, and the one before.
	maxChecked = 4096
	// refusalPause is how long the next token of a pod waits after a refused one, so that no pod can make the
	// agent flood the controller.
	refusalPause = time.Second
	// refusalLife is how long a refused token is refused without asking the controller.
	refusalLife = time.Minute
	// maxLogged bounds the refusals that are remembered as logged.
	maxLogged = 1024
)

// Identifier finds out to which pod a token is bound. The error is a [*client.RefusedError] if there is none.
type Identifier interface {
	Identify(ctx context.Context, token string) (protocol.PodIdentity, error)
}

// tokens authenticates the callers of gRPC calls by the tokens that they send.
//
//	header ─▶ pod that the token names ─▶ is it on this node? ─▶ checked before? ─▶ the controller decides
//
// A checked token counts until it expires, as long as its pod exists. So clients reconnect while the controller is away.
type tokens struct {
	controller Identifier
	node       string
	store      *kube.Store
	log        *slog.Logger
	checks     *prometheus.CounterVec // by result
	waiting    chan struct{}          // has a value for each call that waits for its pod
	file       *statedir.File[[]remembered]
	accepted   atomic.Uint64 // counts accepted tokens, to trigger a save

	// mu guards what follows.
	mu       sync.Mutex
	checked  map[[sha256.Size]byte]checked
	checking map[string]chan struct{} // by address and pod; closed when the next token may be checked
	logged   map[string]struct{}
}

// checked is what the controller said about a token.
type checked struct {
	uid     string // of the pod; empty: the token was refused
	reason  string
	expires time.Time
}

func newTokens(controller Identifier, node string, store *kube.Store, log *slog.Logger, checks *prometheus.CounterVec) *tokens {
	return &tokens{
		controller: controller, node: node, store: store, log: log, checks: checks, waiting: make(chan struct{}, maxWaiting),
		checked: map[[sha256.Size]byte]checked{}, checking: map[string]chan struct{}{}, logged: map[string]struct{}{},
	}
}

// claims is what a token says of itself. The controller verifies it.
type claims struct {
	Expires    float64 `json:"exp"`
	Kubernetes struct {
		Namespace string
		Pod       struct{ Name, UID string }
		Node      struct{ Name string }
	} `json:"kubernetes.io"`
}

func (c *claims) pod() string { return c.Kubernetes.Namespace + "/" + c.Kubernetes.Pod.Name }

func parseClaims(token string) (c claims, ok bool) {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return c, false
	}
	text, err := base64.RawURLEncoding.DecodeString(parts[1])
	return c, err == nil && json.Unmarshal(text, &c) == nil && c.Kubernetes.Pod.UID != ""
}

// authenticate returns the caller of a gRPC call. The error is the answer to the call.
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
		return "", t.refuse(ctx, "", "it sends no token; a gRPC client needs the environment variable GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS=true")
	}
	c, ok := parseClaims(token)
	switch {
	case !ok:
		return "", t.refuse(ctx, "", "its token is not bound to a pod; mount one with a projected volume")
	case c.Expires < float64(time.Now().Unix()):
		return "", t.refuse(ctx, c.pod(), "its token has expired at "+time.Unix(int64(c.Expires), 0).UTC().Format(time.RFC3339)+"; the kubelet renews the file of a projected volume, so the client must read it again")
	case c.Kubernetes.Node.Name != "" && c.Kubernetes.Node.Name != t.node:
		return "", t.refuse(ctx, c.pod(), "its pod is on node "+c.Kubernetes.Node.Name+", and this agent serves node "+t.node)
	}
	record, err := t.waitPod(ctx, &c)
	if err != nil {
		return "", err
	}
	if record.Node != t.node {
		return "", t.refuse(ctx, c.pod(), "its pod is on node "+record.Node+", and this agent serves node "+t.node)
	}
	result, err := t.check(ctx, token, &c)
	switch {
	case err != nil:
		return "", err
	case result.uid == "":
		return "", t.refuse(ctx, c.pod(), result.reason)
	case result.uid != record.UID:
		return "", t.refuse(ctx, c.pod(), "its token is that of another pod")
	}
	return record.String(), nil
}

// waitPod returns the pod that a token names, once the agent knows it.
func (t *tokens) waitPod(ctx context.Context, c *claims) (*kube.Record, error) {
	unknown := status.Errorf(codes.Unavailable, "the agent does not know pod %.300s (UID %.100s); connect again", c.pod(), c.Kubernetes.Pod.UID)
	if r := t.store.WithUID(c.Kubernetes.Pod.UID); r != nil {
		return r, nil
	}
	select {
	case t.waiting <- struct{}{}:
		defer func() { <-t.waiting }()
	default:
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
		case <-ctx.Done(): // look once more: a pod on another node causes no signal
		}
	}
}

// check returns what the controller says about a token, now or before. It asks for one token of a pod at a time.
func (t *tokens) check(ctx context.Context, token string, c *claims) (checked, error) {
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
			return t.ask(ctx, token, key, turn)
		}
		select {
		case <-other:
		case <-ctx.Done():
			return checked{}, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// ask has the controller check a token, and remembers the result.
func (t *tokens) ask(ctx context.Context, token string, key [sha256.Size]byte, turn string) (checked, error) {
	identity, err := t.controller.Identify(ctx, token)
	var refused *client.RefusedError
	result := checked{uid: identity.UID, expires: identity.Expires}
	switch {
	case errors.As(err, &refused):
		t.checks.WithLabelValues("refused").Inc()
		result = checked{reason: refused.Reason, expires: time.Now().Add(refusalLife)}
		time.AfterFunc(refusalPause, func() { t.endTurn(turn) })
	case err != nil:
		t.checks.WithLabelValues("unavailable").Inc()
		t.endTurn(turn)
		t.logOnce(err.Error(), func() { t.log.Warn("tokens of clients cannot be checked", "error", err) })
		return checked{}, status.Errorf(codes.Unavailable, "the agent cannot check the token: %v; connect again", err)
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
		for k, c := range t.checked {
			// Without an expired one, any makes room.
			if now.After(c.expires) || len(t.checked) >= maxChecked {
				delete(t.checked, k)
			}
		}
	}
	t.checked[key] = result
	if result.uid != "" {
		t.accepted.Add(1)
	}
}

// refuse returns the answer to a call of a client that is not authenticated, and logs the first of its kind.
func (t *tokens) refuse(ctx context.Context, pod, reason string) error {
	address := addressOf(ctx)
	t.logOnce(address+" "+pod+" "+reason, func() {
		t.log.Warn("client is refused", "address", address, "pod", pod, "reason", reason)
	})
	return status.Errorf(codes.Unauthenticated, "the agent refuses this client: %s", reason)
}

// logOnce calls log unless it did so for the same text before.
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
