// Package handover passes the sockets of a node from agent to agent, so that its
// clients always reach one that runs.
//
//	                no agent holds the sockets            a successor asks for them
//	waitForSockets ───────────────────────────▶ holding ───────────────────────────▶ waitForReturn
//	                this agent is ready, and            ◀───────────────────────────
//	                the holder releases them              no agent holds them any more
//
// The lock file and the inode at each path decide which agent holds the sockets. What
// two agents tell one another only says when to look. So an agent may die, stop or hang
// at any point of a handover: the kernel frees the lock of a process that ended, and the
// predecessor, which looks several times a second, binds the paths again. An agent never
// removes a path whose lock it has released.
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
	// holderPollInterval is how often an agent that does not hold the sockets looks
	// whether another one does. The end of a successor's connection tells sooner, but
	// only that of the direct successor.
	holderPollInterval = 200 * time.Millisecond

	// takeTimeout bounds how long a successor may leave sockets alone that it was
	// given. The paths lead to this agent for that time.
	takeTimeout = 10 * time.Second

	// lockTimeout bounds how long a successor tries to get a lock that was released:
	// an agent that looks at the lock has it for a moment.
	lockTimeout = 2 * time.Second

	// closeSpread is the time over which streams are closed, so that not all clients
	// connect again in the same moment.
	closeSpread = time.Second
)

// Options configures a [Handover].
type Options struct {
	Paths
	Takeover bool            // wait for the sockets while another agent holds them
	Ready    <-chan struct{} // closed once this agent can answer clients
	Health   *health.Registry
	Logger   *slog.Logger
}

// Servers makes the servers of the sockets.
type Servers struct {
	Streams *ads.Server     // behind every ADS server
	Calls   *calls.Receiver // behind the same servers
	// GRPC makes the servers of the ADS socket and of the unknown socket.
	GRPC  func() (*grpc.Server, *unknown.Server)
	Admin func() *http.Server
}

// Handover holds the sockets of the node while it is this agent's turn.
type Handover struct {
	o       Options
	servers Servers         // set by Run, read-only after it
	group   *errgroup.Group // as servers

	// current are the sockets that this agent holds, or held last; nil while another
	// agent has held them since the start. Set by Open, then by Run alone.
	current atomic.Pointer[sockets]
	holding notify.Flag // see Holding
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
		o.Health.Set(health.Takeover, health.Off(health.Disabled, "no --takeover; a successor can have the sockets all the same"))
	}
	return h, nil
}

// Close releases the sockets. It is called after Run has returned, or instead of it.
func (h *Handover) Close() {
	if s := h.current.Load(); s != nil {
		s.close()
	}
	// A predecessor that still runs now binds the sockets again.
	if h.predecessor != nil {
		_ = h.predecessor.Close()
	}
}

// Run serves at the sockets whenever it is this agent's turn. When ctx ends it closes
// the streams, ends the servers and returns.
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
	h.o.Logger.Info("agent stops")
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
		err = nil // stop has cut off the clients that were left
	}
	return errors.Join(failed, err)
}

// serve starts the servers of new sockets.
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

// ignoreStopped returns nil for the errors of a server that was stopped on purpose.
func ignoreStopped(err error) error {
	if errors.Is(err, grpc.ErrServerStopped) || errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// waitForSockets returns sockets once no other agent holds them, or once this agent is
// ready and the holder has released them. It returns nil when ctx ends.
func (h *Handover) waitForSockets(ctx context.Context) (*sockets, error) {
	tick := time.NewTicker(holderPollInterval)
	defer tick.Stop()
	ready, isReady, logged := h.o.Ready, false, ""
	for {
		s, err := open(h.o.Paths, false, nil)
		if err == nil {
			h.o.Logger.Info("no other agent holds the ADS socket any more; this agent does now", "socket", h.o.ADS)
			h.o.Health.Set(health.Takeover, health.OK)
			return s, nil
		}
		var inUse *socket.InUseError
		if !errors.As(err, &inUse) {
			return nil, err
		}
		reason := "is not ready yet; " + inUse.Holder()
		if isReady {
			if s, err = h.requestSockets(ctx); err == nil {
				h.o.Health.Set(health.Takeover, health.OK)
				return s, nil
			}
			if ctx.Err() != nil {
				return nil, nil
			}
			reason = inUse.Holder() + ", which does not release it: " + err.Error()
		}
		h.o.Health.Set(health.Takeover, health.Off(health.OtherAgent, reason))
		if reason != logged {
			logged = reason
			h.o.Logger.Info("takeover", "state", reason)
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

// requestSockets asks the holder to release the sockets, and binds them.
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
		h.o.Logger.Info("the predecessor has ended already", "error", err)
	}
	h.predecessor = p
	h.o.Logger.Info("took the ADS socket over", "socket", h.o.ADS)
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

// waitForSuccessor serves until a successor asks for the sockets, and releases them. It
// returns nil when ctx ends.
func (h *Handover) waitForSuccessor(ctx context.Context, s *sockets) *socket.Successor {
	requests, done := make(chan *socket.Successor), make(chan struct{})
	go func() {
		defer close(done)
		for {
			successor, err := socket.Accept(s.request.UnixListener)
			if err != nil {
				return
			}
			select {
			case requests <- successor:
			case <-ctx.Done():
				successor.Close()
				return
			}
		}
	}()
	defer func() {
		_ = s.request.SetDeadline(time.Unix(1, 0)) // ends Accept
		<-done
		_ = s.request.SetDeadline(time.Time{})
	}()
	for {
		select {
		case successor := <-requests:
			if successor.Release != h.o.ADS {
				successor.Refuse(fmt.Sprintf("it serves %s, not %s", h.o.ADS, successor.Release))
				continue
			}
			h.holding.Set(false)
			if err := s.unlock(successor.Admin == h.o.Admin); err != nil {
				h.o.Logger.Warn("lock", "error", err)
			}
			_ = successor.Grant() // waitForReturn sees whether the successor binds the sockets
			return successor
		case <-ctx.Done():
			return nil
		}
	}
}

// waitForReturn returns the sockets that this agent serves once the successor, and
// every agent after it, has ended. It closes the streams of the released sockets s once
// another agent is at their paths. When ctx ends it returns s.
func (h *Handover) waitForReturn(ctx context.Context, s *sockets, successor *socket.Successor) *sockets {
	name := "another pid namespace"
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
		_ = s.request.Close() // a further successor has to ask this one
		var admin *http.Server
		if s.admin != nil && s.admin.IsUnlocked() {
			admin = s.adminServer
		}
		h.group.Go(func() error { h.drain(ctx, s, admin); return nil })
	}
	for {
		switch returned, err := h.reclaim(s, draining); {
		case returned == s:
			h.o.Logger.Info("the successor ended before it took the ADS socket", "pid", successor.PID)
			h.holding.Set(true)
			return s
		case returned != nil:
			h.o.Logger.Warn("the successor has ended; this agent serves the ADS socket again", "pid", successor.PID)
			if !draining {
				drain()
			}
			h.serve(returned)
			return returned
		case err != nil:
			h.o.Logger.Error("the successor has ended, and the ADS socket cannot be bound again", "error", err)
		}
		if !draining && !s.ads.IsAtPath() {
			h.o.Logger.Info("the successor has the ADS socket", "pid", successor.PID)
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

// reclaim returns sockets if no other agent holds them, else nil: s itself if all its
// paths still lead to it, or new ones.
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

// drain moves the clients of sockets to the agent to which the paths lead by now. It
// accepts the connections that wait, tells all clients to connect again, and closes the
// streams one by one. The admin server, which may be nil, first answers what it was
// asked. drain takes 2 closeSpread at most.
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
				_ = admin.Close() // a stream that its reader keeps open
			}
		})
	}
	// An error means that streams are left, which Stop below ends.
	_ = h.servers.Streams.CloseStreams(ctx, closeSpread)
	// Last, since Drain ends connections that have sent nothing yet.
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

// State returns the state of part sockets: whether clients find the sockets that this
// agent holds.
func (h *Handover) State() health.State {
	if !h.holding.IsSet() {
		return health.On(health.OtherAgent, "another agent holds them") // part takeover says which
	}
	s := h.current.Load()
	for _, l := range []*socket.Socket{s.ads, s.unknown} {
		if !l.IsAtPath() {
			return health.Off(health.Error, l.Path()+" was removed or replaced; restart the agent")
		}
	}
	return health.OK
}

// CheckReachable returns nil if a client that dials the ADS socket reaches this process.
func (h *Handover) CheckReachable(ctx context.Context) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", h.o.ADS)
	if err != nil {
		return fmt.Errorf("the ADS socket cannot be reached: %w", err)
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return err
	}
	// The kernel names the listening process in terms of our pid namespace (unix(7),
	// SO_PEERCRED): an agent in another container never has our own pid.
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
		return fmt.Errorf("the ADS socket leads to another agent (pid %d); takeover: %s", cred.Pid, h.o.Health.Get(health.Takeover))
	}
	if !s.unknown.IsAtPath() {
		return fmt.Errorf("%s was removed or replaced", s.unknown.Path())
	}
	return nil
}
