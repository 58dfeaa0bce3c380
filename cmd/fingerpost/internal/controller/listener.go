package controller

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
)

const (
	// maxAgentConnections allows one connection for each of 5,000 agents, and a reserve for their bursts.
	maxAgentConnections = 6000
	// maxOtherConnections limits the remaining connections of a server, since any pod can connect.
	maxOtherConnections = 1024
	// maxProtectedConnections is how many connections an address keeps when a limit is reached. It covers the bursts of
	// two agents on one node.
	maxProtectedConnections = 16
)

// listener limits the connections of agents separately from all others, so that agents cannot keep the API server from
// reaching the webhook.
//
// A new connection takes one of the other slots, and waits in the kernel's queue if none is free. Both kinds of client
// use the same port and server name, so an agent is only known by its first request. Its connection then gives up that
// slot without ever waiting: it joins the agents' connections, replaces the one that has been idle longest, or is closed.
//
// Any pod can open connections of both kinds, and its namespace is unknown. So at either limit, the address with the most
// connections gives way first.
type listener struct {
	net.Listener
	maxAgents int
	others    chan struct{}   // semaphore for the connections that are not known to be from agents
	open      context.Context // canceled by Close
	cancel    context.CancelFunc

	// mu protects the fields below, and those of all connections.
	mu     sync.Mutex
	all    list.List // open connections, the oldest first
	agents int       // number of agent connections
	idle   list.List // agent connections without a request, the longest idle first
}

func newListener(l net.Listener, maxAgents, maxOthers int) *listener {
	open, cancel := context.WithCancel(context.Background())
	return &listener{Listener: l, maxAgents: maxAgents, others: make(chan struct{}, maxOthers), open: open, cancel: cancel}
}

// Accept implements [net.Listener].
func (l *listener) Accept() (net.Conn, error) {
	if len(l.others) == cap(l.others) {
		l.closeCrowding()
	}
	select {
	case l.others <- struct{}{}:
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
	conn, err := l.Listener.Accept()
	if err != nil {
		<-l.others
		return nil, err
	}
	c := &connection{Conn: conn, listener: l, host: hostOf(conn.RemoteAddr().String())}
	l.mu.Lock()
	defer l.mu.Unlock()
	c.element = l.all.PushBack(c)
	return c, nil
}

// hostOf returns an address without its port.
func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

// closeCrowding frees one of the other slots, if an address has too many.
func (l *listener) closeCrowding() {
	l.mu.Lock()
	c := l.findCrowdingLocked(false)
	l.mu.Unlock()
	if c != nil {
		_ = c.Close()
	}
}

// findCrowdingLocked returns a connection of the address that has the most of one kind: the oldest idle connection, or
// else the oldest. It returns nil if the connections of all addresses are protected.
func (l *listener) findCrowdingLocked(isAgent bool) *connection {
	usage, first := fairshare.Usage{}, map[string]*connection{}
	for e := l.all.Front(); e != nil; e = e.Next() {
		c := e.Value.(*connection)
		if c.isAgent != isAgent {
			continue
		}
		usage.Add(c.host, 1)
		if older := first[c.host]; older == nil || c.isIdle && !older.isIdle {
			first[c.host] = c
		}
	}
	if host, n := usage.Largest(); n > maxProtectedConnections {
		return first[host]
	}
	return nil
}

// Close implements [net.Listener].
func (l *listener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

// connection is a connection that a [listener] accepted.
type connection struct {
	net.Conn
	listener *listener
	host     string // the client's IP address

	// listener.mu protects the fields below.
	isAgent, isClosed, isIdle bool
	element                   *list.Element // in listener.all
	idle                      *list.Element // nil unless the connection is in listener.idle
}

// Close implements [net.Conn].
func (c *connection) Close() error {
	l := c.listener
	l.mu.Lock()
	wasOther := !c.isClosed && !c.isAgent
	l.removeLocked(c)
	l.mu.Unlock()
	if wasOther {
		<-l.others
	}
	return c.Conn.Close()
}

// removeLocked marks a connection as closed, and frees its place among the agents' connections. It is idempotent.
func (l *listener) removeLocked(c *connection) {
	if c.isAgent && !c.isClosed {
		l.agents--
	}
	c.isClosed = true
	l.all.Remove(c.element)
	l.setIdleLocked(c, false)
}

func (l *listener) setIdleLocked(c *connection, isIdle bool) {
	c.isIdle = isIdle
	if c.idle != nil {
		l.idle.Remove(c.idle)
		c.idle = nil
	}
	if isIdle && c.isAgent && !c.isClosed {
		c.idle = l.idle.PushBack(c)
	}
}

// admitAgent counts a connection as an agent's. It returns false if there is no room, because all are busy.
func (l *listener) admitAgent(c *connection) bool {
	l.mu.Lock()
	if c.isAgent || c.isClosed {
		l.mu.Unlock()
		return true
	}
	var evicted *connection
	if l.agents >= l.maxAgents {
		evicted = l.findCrowdingLocked(true)
		if evicted == nil && l.idle.Len() > 0 {
			evicted = l.idle.Front().Value.(*connection)
		}
	}
	if evicted != nil {
		l.removeLocked(evicted)
	}
	admitted := l.agents < l.maxAgents
	if admitted {
		c.isAgent = true
		l.agents++
	}
	l.mu.Unlock()
	if admitted {
		<-l.others
	}
	if evicted != nil {
		_ = evicted.Close() // an agent resends a request that crosses the close
	}
	return admitted
}

type connectionKey struct{}

// connectionOf returns the connection below one that an HTTPS server has accepted from a [listener].
func connectionOf(conn net.Conn) *connection { return conn.(*tls.Conn).NetConn().(*connection) }

// connContext implements [http.Server.ConnContext].
func (*listener) connContext(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, connectionOf(conn))
}

// connState implements [http.Server.ConnState].
func (l *listener) connState(conn net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.setIdleLocked(connectionOf(conn), state == http.StateIdle)
}

// forAgents wraps the handler of a path that only agents use.
func (l *listener) forAgents(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !l.admitAgent(r.Context().Value(connectionKey{}).(*connection)) {
			w.Header().Set("Connection", "close")
			http.Error(w, "too many concurrent requests from agents; if this persists, increase controller.replicas",
				http.StatusServiceUnavailable)
			return
		}
		h.ServeHTTP(w, r)
	})
}
