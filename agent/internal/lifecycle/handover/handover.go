// Package handover passes a node's sockets from one agent to the next, so that clients always reach a running agent.
//
//	                no agent holds the sockets            a successor requests them
//	waitForSockets ───────────────────────────▶ holding ───────────────────────────▶ waitForReturn
//	                this agent is ready, and            ◀───────────────────────────
//	                the holder releases them              no agent holds them anymore
//
// The lock file and the inode at each path determine which agent holds the sockets. Messages between agents only prompt
// a check of that state. An agent may therefore crash, stop or hang at any point of a handover: the kernel releases the
// lock of an exited process, and the predecessor, which polls several times a second, rebinds the paths. An agent never
// removes a path whose lock it has released. Only the holder recreates deleted sockets.
package handover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

const (
	// holderPollInterval is how often an agent without the sockets checks whether another agent still holds them. A
	// closed connection signals an exit sooner, but only for the direct successor.
	holderPollInterval = 200 * time.Millisecond

	// takeTimeout is how long a successor has to bind released sockets. The paths still lead to this agent in the
	// meantime.
	takeTimeout = 10 * time.Second

	// lockTimeout is how long a successor retries a released lock. Agents that poll the lock hold it briefly.
	lockTimeout = 2 * time.Second

	// acceptInterval is the time before a failure to accept a successor is retried.
	acceptInterval = 200 * time.Millisecond

	// closeSpread is the period over which streams are closed, so that clients do not all reconnect simultaneously.
	closeSpread = time.Second
)

// Options configures a [Handover].
type Options struct {
	Paths
	Takeover bool            // wait for the sockets while another agent holds them
	Ready    <-chan struct{} // closed once this agent can serve clients
	Health   *health.Registry
	Logger   *slog.Logger
}

// Servers provides the servers that run on the sockets.
type Servers struct {
	Streams *ads.Server     // shared by all ADS servers
	Calls   *calls.Receiver // shared by all ADS servers
	// GRPC creates the servers for the ADS socket and the unknown socket.
	GRPC  func() (*grpc.Server, *unknown.Server)
	Admin func() *http.Server
	// CanLease reports whether the agent can serve the clusters of redirected calls. The channel, which may be nil, is
	// closed when a false result may have changed.
	CanLease func() (bool, <-chan struct{})
	// BeforeRevoking publishes what sidecars must have once the agent is gone.
	BeforeRevoking func()
	// StopAgent is called once no sidecar relies on the agent's other components.
	StopAgent func()
}

// Handover acquires, serves and releases the node's sockets.
type Handover struct {
	o       Options
	servers Servers         // set by Run, then read-only
	group   *errgroup.Group // set by Run, then read-only

	// current is the set of sockets that this agent holds or last held. It is nil until this agent first acquires them.
	// Open sets it; after that, only Run does.
	current atomic.Pointer[sockets]
	holding notify.Flag // see Holding
	// restored is the result of the last restoreSockets, or nil if there was none since the sockets were acquired.
	restored atomic.Pointer[health.State]
	// predecessor is the agent that released the sockets. Run owns it until it returns.
	predecessor *socket.Predecessor
}

// Open binds the sockets. It returns a [*socket.InUseError] if another agent holds them,
// unless Options.Takeover is set.
func Open(o Options) (*Handover, error) {
	h := &Handover{o: o}
	s, err := open(o.Paths, false, nil)
	var inUse *socket.InUseError
	if err != nil && (!o.Takeover || !errors.As(err, &inUse)) {
		return nil, err
	}
	h.current.Store(s)
	h.holding.Set(s != nil)
	if o.Takeover {
		o.Health.Set(health.Takeover, health.OK)
	} else {
		o.Health.Set(health.Takeover, health.Off(health.Disabled,
			"--takeover is not set; a successor can still take over the sockets"))
	}
	return h, nil
}

// Close releases the sockets. Call it after Run returns, or instead of Run.
func (h *Handover) Close() {
	if s := h.current.Load(); s != nil {
		s.close()
	}
	// This prompts a predecessor that is still running to rebind the sockets.
	if h.predecessor != nil {
		_ = h.predecessor.Close()
	}
}

// Run serves the sockets whenever this agent holds them. When ctx is done, it revokes the leases, closes the streams,
// stops the servers and returns.
func (h *Handover) Run(ctx context.Context, s Servers) error {
	group, ctx := errgroup.WithContext(ctx)
	h.servers, h.group = s, group
	group.Go(func() error { return h.run(ctx) })
	return group.Wait()
}

func (h *Handover) run(ctx context.Context) error {
	s, failed := h.current.Load(), error(nil)
	if s == nil {
		s, failed = h.waitForSockets(ctx)
	}
	if s != nil {
		h.serve(s)
	}
	for s != nil && ctx.Err() == nil {
		successor := h.waitForSuccessor(ctx, s)
		if successor == nil {
			break
		}
		s = h.waitForReturn(ctx, s, successor)
		successor.Close()
	}
	if failed == nil {
		<-ctx.Done()
	}
	h.o.Logger.Info("agent is stopping")
	h.servers.StopAgent()
	shutdown, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*closeSpread)
	defer cancel()
	var closing sync.WaitGroup
	closing.Go(func() { h.servers.Calls.CloseStreams(shutdown, closeSpread) })
	err := h.servers.Streams.Shutdown(shutdown, closeSpread)
	closing.Wait()
	if s != nil {
		s.stop()
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil // stop disconnected the remaining clients
	}
	return errors.Join(failed, err)
}

// serve starts the servers for newly bound sockets.
func (h *Handover) serve(s *sockets) {
	s.adsServer, s.unknownServer = h.servers.GRPC()
	h.group.Go(func() error { return ignoreStopped(s.adsServer.Serve(s.ads)) })
	h.group.Go(func() error { return ignoreStopped(s.unknownServer.Serve(s.unknown)) })
	if s.adminServer == nil {
		server, listener := h.servers.Admin(), s.admin
		s.adminServer = server
		h.group.Go(func() error { return ignoreStopped(server.Serve(listener)) })
	}
	h.current.Store(s)
	h.holding.Set(true)
}

// ignoreStopped returns nil if err results from a deliberate server shutdown.
func ignoreStopped(err error) error {
	if errors.Is(err, grpc.ErrServerStopped) || errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// waitForSockets binds the sockets once no other agent holds them, or once this agent is ready and the holder has
// released them. It returns nil if ctx is done first.
func (h *Handover) waitForSockets(ctx context.Context) (*sockets, error) {
	tick := time.NewTicker(holderPollInterval)
	defer tick.Stop()
	ready, isReady, logged := h.o.Ready, false, ""
	for {
		s, err := open(h.o.Paths, false, nil)
		if err == nil {
			h.o.Logger.Info("acquired the ADS socket, which no other agent holds", "socket", h.o.ADS)
			h.o.Health.Set(health.Takeover, health.OK)
			return s, nil
		}
		var inUse *socket.InUseError
		if !errors.As(err, &inUse) {
			return nil, err
		}
		reason := "this agent is not ready yet; " + inUse.Holder()
		if isReady {
			if s, err = h.requestSockets(ctx); err == nil {
				h.o.Health.Set(health.Takeover, health.OK)
				return s, nil
			}
			if ctx.Err() != nil {
				return nil, nil
			}
			reason = inUse.Holder() + ", which did not release it: " + err.Error()
		}
		h.o.Health.Set(health.Takeover, health.Off(health.OtherAgent, reason))
		if reason != logged {
			logged = reason
			h.o.Logger.Info("waiting to take over the sockets", "state", reason)
		}
		select {
		case <-ready:
			ready, isReady = nil, true
		case <-tick.C:
		case <-ctx.Done():
			return nil, nil
		}
	}
}

// requestSockets requests the sockets from their holder and binds them.
func (h *Handover) requestSockets(ctx context.Context) (*sockets, error) {
	p, err := socket.RequestLock(ctx, h.o.Request(), socket.Request{Release: h.o.ADS, Admin: h.o.Admin})
	if err != nil {
		return nil, err
	}
	s, err := h.openReleased(ctx)
	if err != nil {
		_ = p.Close()
		return nil, err
	}
	if err := p.Taken(); err != nil {
		h.o.Logger.Info("previous agent has already exited", "error", err)
	}
	h.predecessor = p
	h.o.Logger.Info("took over the ADS socket", "socket", h.o.ADS)
	return s, nil
}

// openReleased binds the sockets that the holder has released.
func (h *Handover) openReleased(ctx context.Context) (*sockets, error) {
	ctx, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		s, err := open(h.o.Paths, true, nil)
		var inUse *socket.InUseError
		if err == nil || !errors.As(err, &inUse) {
			return s, err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, err
		}
	}
}

// waitForSuccessor blocks until a successor requests the sockets, then releases them. It returns nil if ctx is done
// first. Sidecars hold leases, and deleted sockets are recreated, only during this call.
func (h *Handover) waitForSuccessor(ctx context.Context, s *sockets) *socket.Successor {
	revokeLeases := h.grantLeases()
	ctx, cancel := context.WithCancel(ctx)
	requests := make(chan *socket.Successor)
	var accepting sync.WaitGroup
	accept := func(l *net.UnixListener) {
		next := func() (*socket.Successor, error) { return socket.Accept(l) }
		accepting.Go(func() { acceptSuccessors(ctx, next, requests) })
	}
	accept(s.request.UnixListener)
	defer func() {
		cancel()
		_ = s.request.SetDeadline(time.Unix(1, 0)) // unblocks Accept
		accepting.Wait()
		_ = s.request.SetDeadline(time.Time{})
		h.restored.Store(nil)
	}()
	tick := time.NewTicker(restoreInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			old := s.request.UnixListener
			h.restoreSockets(s)
			if s.request.UnixListener != old {
				accept(s.request.UnixListener)
			}
		case successor := <-requests:
			if successor.Release != h.o.ADS {
				successor.Refuse(fmt.Sprintf("the running agent serves %s, not %s", h.o.ADS, successor.Release))
				continue
			}
			revokeLeases()
			h.holding.Set(false)
			if err := s.unlock(successor.Admin == h.o.Admin); err != nil {
				h.o.Logger.Warn("failed to release the socket locks", "error", err)
			}
			_ = successor.Grant() // waitForReturn sees whether the successor binds the sockets
			return successor
		case <-ctx.Done():
			revokeLeases()
			return nil
		}
	}
}

// acceptSuccessors sends the agents that request the sockets to a channel, until the listener is closed or ctx is done.
func acceptSuccessors(ctx context.Context, accept func() (*socket.Successor, error), requests chan<- *socket.Successor) {
	for ctx.Err() == nil {
		successor, err := accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example, too many open files
			notify.Sleep(ctx, acceptInterval)
			continue
		}
		select {
		case requests <- successor:
		case <-ctx.Done():
			successor.Close()
			return
		}
	}
}

// waitForReturn blocks until the successor and all later agents have exited, and returns the sockets that this agent
// serves from then on. It drains the released sockets s as soon as another agent has bound their paths. If ctx is done
// first, it returns s.
func (h *Handover) waitForReturn(ctx context.Context, s *sockets, successor *socket.Successor) *sockets {
	name := "an agent in another PID namespace"
	if successor.PID != 0 {
		name = fmt.Sprintf("pid %d", successor.PID)
	}
	h.o.Logger.Info("released the ADS socket to a successor", "pid", successor.PID)
	h.o.Health.Set(health.Takeover, health.Off(health.OtherAgent, "released to "+name))
	timeout := time.NewTimer(takeTimeout)
	defer timeout.Stop()
	select {
	case <-successor.Taken():
	case <-successor.Gone():
	case <-timeout.C:
	case <-ctx.Done():
		return s
	}
	tick := time.NewTicker(holderPollInterval)
	defer tick.Stop()
	gone, draining := successor.Gone(), false
	drain := func() {
		draining = true
		_ = s.request.Close() // later successors must contact the new holder
		var admin *http.Server
		if s.admin != nil && s.admin.IsUnlocked() {
			admin = s.adminServer
		}
		h.group.Go(func() error { h.drain(ctx, s, admin); return nil })
	}
	for {
		switch returned, err := h.reclaim(s, draining); {
		case returned == s:
			h.o.Logger.Info("successor exited before taking over the ADS socket", "pid", successor.PID)
			h.holding.Set(true)
			return s
		case returned != nil:
			h.o.Logger.Warn("successor exited; serving the ADS socket again", "pid", successor.PID)
			if !draining {
				drain()
			}
			h.serve(returned)
			return returned
		case err != nil:
			h.o.Logger.Error("failed to rebind the ADS socket after the successor exited", "error", err)
		}
		if !draining && !s.ads.IsAtPath() {
			h.o.Logger.Info("successor took over the ADS socket", "pid", successor.PID)
			drain()
		}
		select {
		case <-gone:
			gone = nil
		case <-tick.C:
		case <-ctx.Done():
			return s
		}
	}
}

// reclaim returns nil if another agent holds the sockets. Otherwise it returns s if all paths still lead to s, or newly
// bound sockets if they do not.
func (h *Handover) reclaim(s *sockets, draining bool) (returned *sockets, err error) {
	if !draining && s.areAtPaths() {
		returned, err = s, s.relock()
	} else {
		returned, err = open(h.o.Paths, false, s)
	}
	var inUse *socket.InUseError
	switch {
	case errors.As(err, &inUse):
		return nil, nil
	case err != nil:
		return nil, err
	}
	h.o.Health.Set(health.Takeover, health.OK)
	return returned, nil
}

// drain moves the clients of s to the agent that now holds the paths. It accepts pending connections, tells all clients
// to reconnect, and closes the streams one by one. The admin server, which may be nil, finishes its in-flight requests.
// drain takes at most 2*closeSpread.
func (h *Handover) drain(ctx context.Context, s *sockets, admin *http.Server) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*closeSpread)
	defer cancel()
	s.acceptPending(ctx)
	var servers sync.WaitGroup
	servers.Go(s.adsServer.GracefulStop)
	servers.Go(func() { h.servers.Calls.CloseStreams(ctx, closeSpread) })
	if admin != nil {
		servers.Go(func() {
			if admin.Shutdown(ctx) != nil {
				_ = admin.Close() // a client is holding a stream open
			}
		})
	}
	// An error means that some streams remain open. Stop closes them below.
	_ = h.servers.Streams.CloseStreams(ctx, closeSpread)
	// This comes last because Drain closes connections that have not sent anything yet.
	servers.Go(s.unknownServer.Drain)
	stop := context.AfterFunc(ctx, func() {
		s.adsServer.Stop()
		s.unknownServer.Stop()
	})
	servers.Wait()
	stop()
}

// Holding is set while this agent holds the sockets, and has not released them to a successor. Callers must not set it.
func (h *Handover) Holding() *notify.Flag { return &h.holding }

// CheckReachable returns nil if a client that dials the ADS socket reaches this process.
func (h *Handover) CheckReachable(ctx context.Context) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", h.o.ADS)
	if err != nil {
		return fmt.Errorf("failed to connect to the ADS socket: %w", err)
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return err
	}
	// The kernel reports the listener's PID in our PID namespace (see SO_PEERCRED in unix(7)), so an agent in another
	// container never appears to have our PID.
	var cred *unix.Ucred
	var credErr error
	if err := raw.Control(func(fd uintptr) {
		cred, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil {
		return err
	}
	if credErr != nil {
		return credErr
	}
	s := h.current.Load()
	if int(cred.Pid) != unix.Getpid() || s == nil || !s.ads.IsAtPath() {
		return fmt.Errorf("the ADS socket is served by another agent (pid %d); takeover: %s",
			cred.Pid, h.o.Health.Get(health.Takeover))
	}
	if !s.unknown.IsAtPath() {
		return fmt.Errorf("%s was removed or replaced", s.unknown.Path())
	}
	return nil
}
