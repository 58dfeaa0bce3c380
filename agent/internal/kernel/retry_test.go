package kernel

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/identity"
	"github.com/fingerpost/fingerpost/bpf/origin"
	"github.com/fingerpost/fingerpost/bpf/path"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
)

func newRetryOptions() Options {
	return Options{
		Store:  kube.NewStore(nodecache.New(nodecache.Options{}), nil),
		Health: &health.Registry{},
		Logger: slog.New(slog.DiscardHandler),
	}
}

// waitForRetry returns once the next retry has finished.
func waitForRetry() {
	time.Sleep(checkInterval)
	synctest.Wait()
}

func noPod() *nodecache.Pod { return nil }

type fakeMethods struct {
	isComplete bool
	isClosed   atomic.Bool
}

func (m *fakeMethods) Complete() bool  { return m.isComplete }
func (m *fakeMethods) Methods() string { return "fake" }
func (m *fakeMethods) Close()          { m.isClosed.Store(true) }

func (m *fakeMethods) Authenticate(syscall.Conn) identity.Caller {
	if m.isComplete {
		return identity.Caller{Method: identity.Cgroup}
	}
	return identity.Caller{Method: identity.NetNS}
}

type fakeRoutes struct {
	failure  chan error // ends Run
	isClosed atomic.Bool
}

func (*fakeRoutes) Of(netip.Addr, bool) path.Path { return path.Path{Class: path.Unreachable} }
func (r *fakeRoutes) Close()                      { r.isClosed.Store(true) }

func (r *fakeRoutes) Run(ctx context.Context) error {
	select {
	case err := <-r.failure:
		return err
	case <-ctx.Done():
		return nil
	}
}

type unverifiedPrograms struct {
	Programs
	verify func() error
}

func (p unverifiedPrograms) VerifyFilter() error { return p.verify() }

func TestComponentsThatFailAtStartupAreRetried(t *testing.T) {
	isOn := func(o Options, component string) func() bool {
		return func() bool { return !o.Health.Get(component).IsOff() }
	}
	// Each function starts a component whose attempts have the result of try.
	for name, start := range map[string]func(ctx context.Context, o Options, try func() error) (works func() bool){
		"identity": func(ctx context.Context, o Options, try func() error) func() bool {
			a := newAuthenticator(o, true, func() (identityMethods, error) { return &fakeMethods{isComplete: true}, try() })
			go a.Run(ctx)
			return isOn(o, health.Identity)
		},
		"path": func(ctx context.Context, o Options, try func() error) func() bool {
			p := newPaths(o, func() (routeMap, error) { return &fakeRoutes{}, try() })
			go p.Run(ctx, false, nil, noPod)
			return func() bool { return p.PathTo(netip.Addr{}, "n2").Class == path.Unreachable }
		},
		"reset": func(ctx context.Context, o Options, try func() error) func() bool {
			r := newResetter(o, &Paths{}, func() (podSockets, error) { return &reset.Resetter{}, try() })
			go r.Run(ctx)
			return isOn(o, health.Reset)
		},
		"origins": func(ctx context.Context, o Options, try func() error) func() bool {
			r := newOrigins(o, func() (*origin.Recorder, error) { return nil, try() })
			go r.Run(ctx)
			return func() bool { return r.failure() == nil && notify.IsClosed(r.Recovered()) }
		},
		"strict": func(ctx context.Context, o Options, try func() error) func() bool {
			o.Programs = unverifiedPrograms{verify: try}
			s := NewStrict(o, syncstate.Complete(o.Store), NewRedirection(o, ""))
			go s.Run(ctx)
			return func() bool {
				s.mu.Lock()
				defer s.mu.Unlock()
				return s.updateFilterLocked(false) == nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const failures = 2
				var attempts atomic.Int32
				works := start(t.Context(), newRetryOptions(), func() error {
					if attempts.Add(1) <= failures {
						return syscall.EMFILE
					}
					return nil
				})
				synctest.Wait()
				for retries := range failures + 3 {
					if got, want := works(), retries >= failures; got != want {
						t.Errorf("after %d retries, the component works: %t, want %t", retries, got, want)
					}
					waitForRetry()
				}
				if got := attempts.Load(); got != failures+1 {
					t.Errorf("got %d attempts, want %d", got, failures+1)
				}
			})
		})
	}
}

func TestDisabledComponentsAreNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newRetryOptions()
		NewAuthenticator(o, true, false).Run(t.Context())
		NewResetter(o, &Paths{}, true).Run(t.Context())
		for _, component := range []string{health.Identity, health.Reset} {
			if state := o.Health.Get(component); state.Reason != health.Disabled {
				t.Errorf("%s is %s", component, state)
			}
		}
	})
}

func TestFailedRouteWatchIsReopened(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newRetryOptions()
		first := &fakeRoutes{failure: make(chan error)}
		opened := make(chan routeMap, 2)
		opened <- first
		opened <- &fakeRoutes{}
		p := newPaths(o, func() (routeMap, error) { return <-opened, nil })
		go p.Run(t.Context(), false, nil, noPod)

		first.failure <- syscall.ENOMEM
		synctest.Wait()
		if state := o.Health.Get(health.Path); !state.IsOff() {
			t.Errorf("after the failure, the component is %s", state)
		}
		waitForRetry()
		if state := o.Health.Get(health.Path); state != health.OK || !first.isClosed.Load() {
			t.Errorf("after a retry, the component is %s; the failed routes are closed: %t", state, first.isClosed.Load())
		}
	})
}

// fakeSocket is an accepted connection without a file descriptor.
type fakeSocket struct {
	net.Conn
	isClosed atomic.Bool
	info     credentials.AuthInfo
}

func (*fakeSocket) SyscallConn() (syscall.RawConn, error) { return nil, errors.ErrUnsupported }
func (*fakeSocket) RemoteAddr() net.Addr                  { return &net.UnixAddr{} }

func (s *fakeSocket) Close() error {
	s.isClosed.Store(true)
	return nil
}

func TestClientsReconnectOnlyWhenIdentityImproves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		steps := []struct {
			opened     *fakeMethods // nil: opening fails
			wantMethod identity.Method
			wantReason health.Reason
		}{
			{nil, identity.None, health.Error},
			{nil, identity.None, health.Error},
			{&fakeMethods{}, identity.NetNS, health.Degraded},
			{&fakeMethods{}, identity.NetNS, health.Degraded},
			{nil, identity.NetNS, health.Degraded},
			{&fakeMethods{isComplete: true}, identity.Cgroup, ""},
		}
		o := newRetryOptions()
		attempts := 0
		a := newAuthenticator(o, false, func() (identityMethods, error) {
			opened := steps[attempts].opened
			attempts++
			if opened == nil {
				return nil, syscall.ENOMEM
			}
			return opened, nil
		})
		go a.Run(t.Context())
		creds := a.Credentials()
		methodOf := func(s *fakeSocket) identity.Method {
			return identity.Method(ads.CallerOf(peer.NewContext(t.Context(), &peer.Peer{AuthInfo: s.info})).Method)
		}

		var sockets []*fakeSocket // one per step
		for i, step := range steps {
			socket := &fakeSocket{}
			var err error
			_, socket.info, err = creds.ServerHandshake(socket)
			if err != nil {
				t.Fatal(err)
			}
			sockets = append(sockets, socket)
			if state := o.Health.Get(health.Identity); state.Reason != step.wantReason {
				t.Errorf("step %d: the component is %s", i, state)
			}
			for j, s := range sockets {
				if got := methodOf(s); got != steps[j].wantMethod {
					t.Errorf("step %d: connection %d has method %s, want %s", i, j, got, steps[j].wantMethod)
				}
				if got, want := s.isClosed.Load(), steps[j].wantMethod != step.wantMethod; got != want {
					t.Errorf("step %d: connection %d is closed: %t, want %t", i, j, got, want)
				}
			}
			waitForRetry()
		}
		a.Close()
		for i, step := range steps {
			if step.opened != nil && !step.opened.isClosed.Load() {
				t.Errorf("the methods of step %d were not closed", i)
			}
		}
	})
}
