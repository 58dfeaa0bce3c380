package kernel

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/identity"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// Authenticator identifies the pod behind a Unix socket connection. All methods except Run and Close are safe for
// concurrent use.
type Authenticator struct {
	// Set at creation, read-only.
	o        Options
	required bool
	open     func() (identityMethods, error) // nil if the component is disabled

	current atomic.Pointer[identityState]

	// The fields below are owned by Run.
	markReplaced context.CancelFunc // cancels the context of current
	opened       []identityMethods  // at most two; replaced methods may still be in use, so only Close closes them
}

// identityMethods is implemented by [identity.Authenticator].
type identityMethods interface {
	Authenticate(syscall.Conn) identity.Caller
	Complete() bool
	Methods() string
	Close()
}

// identityState has either the methods that work, or the reason why none does.
type identityState struct {
	methods   identityMethods
	offReason string
	ctx       context.Context // canceled once better methods are available
}

// NewAuthenticator returns an authenticator. It is off if disabled is set or the kernel lacks support. If it is off and
// required is set, all clients are rejected.
func NewAuthenticator(o Options, disabled, required bool) *Authenticator {
	if disabled {
		return newAuthenticator(o, required, nil)
	}
	return newAuthenticator(o, required, func() (identityMethods, error) {
		return identity.Open(identity.Options{Pods: localPods{o.Store}, UseCgroups: true, PodsCgroup: o.Cgroup})
	})
}

func newAuthenticator(o Options, required bool, open func() (identityMethods, error)) *Authenticator {
	o.Logger = o.Logger.With("part", health.Identity)
	a := &Authenticator{o: o, required: required, open: open}
	a.setMethods(nil)
	if open == nil {
		a.setOff(health.Off(health.Disabled, "switched off (--identity=false)"))
	} else {
		a.tryOpen()
	}
	return a
}

// Run retries the methods that failed to open, until they are complete or ctx is canceled.
func (a *Authenticator) Run(ctx context.Context) {
	methods := a.current.Load().methods
	isComplete := methods != nil && methods.Complete()
	if a.open != nil && !isComplete {
		retryUntil(ctx, a.tryOpen)
	}
}

// tryOpen opens the methods, and uses them if they are an improvement. It reports whether they are complete.
func (a *Authenticator) tryOpen() bool {
	isOff := a.current.Load().methods == nil
	methods, err := a.open()
	if err != nil {
		if isOff {
			a.setOff(health.Failed(err))
		}
		return false
	}
	if !isOff && !methods.Complete() {
		methods.Close()
		return false
	}
	a.opened = append(a.opened, methods)
	a.setMethods(methods)
	state := health.OK
	if !methods.Complete() {
		state = health.On(health.Degraded, methods.Methods())
	}
	a.o.Health.Set(health.Identity, state)
	a.o.Logger.Info("caller identity enabled", "methods", methods.Methods())
	return methods.Complete()
}

// setMethods applies methods to new connections, and closes the open connections.
func (a *Authenticator) setMethods(methods identityMethods) {
	ctx, cancel := context.WithCancel(context.Background())
	a.current.Store(&identityState{methods: methods, ctx: ctx})
	if a.markReplaced != nil {
		a.markReplaced()
	}
	a.markReplaced = cancel
}

func (a *Authenticator) setOff(state health.State) {
	a.current.Store(&identityState{offReason: state.Message, ctx: a.current.Load().ctx})
	if a.required {
		state = state.With("all clients are rejected; to trust their node.id, set --require-identity=false")
	}
	changed := a.o.Health.Set(health.Identity, state)
	if changed && a.required {
		a.o.Logger.Error("caller identity is unavailable; rejecting all clients", "state", state.String())
	} else if changed {
		a.o.Logger.Info("caller identity is off", "state", state.String())
	}
}

// Close releases the authenticator's kernel resources. Call it after Run has returned.
func (a *Authenticator) Close() {
	for _, methods := range a.opened {
		methods.Close()
	}
}

// OffReason returns why authentication is off, or "" if it is on.
func (a *Authenticator) OffReason() string { return a.current.Load().offReason }

// prove returns the pod at the other end of a connection.
func (s *identityState) prove(conn net.Conn) ads.Caller {
	none := func(reason string) ads.Caller {
		return ads.Caller{Identity: ads.Identity{Method: string(identity.None), Reason: reason}}
	}
	socket, ok := conn.(syscall.Conn)
	if s.methods == nil {
		caller := none(s.offReason)
		caller.Operator = ok && identity.IsLocalRoot(socket)
		return caller
	}
	if !ok {
		return none("the connection is not a socket")
	}
	c := s.methods.Authenticate(socket)
	caller := ads.Caller{Identity: ads.Identity{Pod: c.Pod.String(), Method: string(c.Method)}}
	if c.Method == identity.None {
		caller = none(c.Reason)
		caller.Pending = c.Pending
		caller.Operator = c.Operator
		if c.ProcessOf != nil {
			caller.ProcessOf = c.ProcessOf.String()
		}
		// Only a pending caller has a pod's network namespace, which strict mode may adopt; see Strict.AddSandbox.
		if !c.Pending || c.HostNetwork {
			return caller
		}
	}
	// If this fails, the caller is still authenticated, but its connections are not redirected.
	if o, err := identity.OriginOf(socket); err == nil {
		caller.Network, caller.User = o.Network, o.User
	}
	return caller
}

// localPods implements [identity.Pods] for the pods on this node.
type localPods struct{ store *kube.Store }

// At returns the pods that may have the address. A terminating pod is returned only if no other pod claims the address.
func (l localPods) At(addr netip.Addr) []identity.Pod {
	rs := l.store.LocalPods(func(r *kube.Record) bool {
		return !r.HostNetwork && !hasExited(r) && (r.Addr == addr || slices.Contains(r.More, addr))
	})
	if slices.ContainsFunc(rs, func(r *kube.Record) bool { return !isTerminating(r) }) {
		rs = slices.DeleteFunc(rs, isTerminating)
	}
	slices.SortFunc(rs, func(a, b *kube.Record) int { return cmp.Compare(a.UID, b.UID) })
	pods := make([]identity.Pod, len(rs))
	for i, r := range rs {
		pods[i] = identityPod(r)
	}
	return pods
}

// WithUID returns the local pod with the given UID.
func (l localPods) WithUID(uid string) (identity.Pod, bool) {
	rs := l.store.LocalPods(func(r *kube.Record) bool { return r.UID == uid })
	if len(rs) == 0 {
		return identity.Pod{}, false
	}
	return identityPod(rs[0]), true
}

func identityPod(r *kube.Record) identity.Pod {
	return identity.Pod{Namespace: r.Namespace, Name: r.Name, UID: r.UID, HostNetwork: r.HostNetwork}
}
