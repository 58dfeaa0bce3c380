package intake

import (
	"container/list"
	"io"
	"net"
	"time"
)

const (
	// connectionBytes covers the goroutines and buffers of a gRPC connection, and tlsBytes those that TLS adds.
	connectionBytes, tlsBytes = 36 << 10, 40 << 10
	// handshakeWork is the work of a TLS handshake; see maxWorkRate.
	handshakeWork = 100
)

// connection is the usage of one connection. It remains in its account until it is closed and its streams are released.
type connection struct {
	budget *Budget
	closer io.Closer

	// Budget.mu guards the fields below.
	account  *account
	element  *list.Element // in account.connections; nil once released
	bytes    int           // including the streams'
	passing  int           // the part of bytes; see largeMessage
	streams  map[uint32]*stream
	isClosed bool
}

// open returns a gRPC status error if the tenant has no room for another connection.
func (b *Budget) open(closer io.Closer, t Tenant, bytes, work int) (*connection, error) {
	b.mu.Lock()
	c := &connection{budget: b, closer: closer, account: b.accountLocked(t), streams: map[uint32]*stream{}}
	c.element = c.account.connections.PushBack(c)
	pause := c.account.addWorkLocked(work)
	err := c.chargeLocked(bytes, lasting)
	if err != nil {
		c.closeLocked()
	}
	b.mu.Unlock()
	if err != nil {
		b.logClosed(t, err)
		return nil, err
	}
	time.Sleep(pause)
	return c, nil
}

// BeginHandshake charges a TLS handshake that reads at most maxBytes from conn, which is closed if it must give way.
// The caller must call end afterward, unless there is an error.
func (b *Budget) BeginHandshake(conn io.Closer, t Tenant, maxBytes int) (end func(), err error) {
	c, err := b.open(conn, t, tlsBytes+2*maxBytes, handshakeWork)
	if err != nil {
		return nil, err
	}
	return c.close, nil
}

func (c *connection) chargeLocked(bytes int, l Level) error {
	if c.element == nil {
		return net.ErrClosed
	}
	if err := c.budget.makeRoomLocked(c, bytes, l); err != nil {
		return err
	}
	c.addLocked(bytes)
	return nil
}

// addLocked changes the connection's bytes without checking a limit.
func (c *connection) addLocked(bytes int) {
	if c.element != nil {
		c.bytes += bytes
		c.budget.addLocked(c.account, bytes)
	}
}

// addPassingLocked changes how many of the connection's bytes belong to large messages.
func (c *connection) addPassingLocked(bytes int) {
	c.passing += bytes
	c.account.passing += bytes
	if !c.account.tenant.IsAuthenticated {
		c.budget.passing += bytes
	}
}

// moveLocked moves the connection to a tenant that says more about it. A claim cannot replace another claim.
func (c *connection) moveLocked(t Tenant) error {
	from := c.account
	isBetter := from.tenant == (Tenant{}) || t.IsAuthenticated && !from.tenant.IsAuthenticated
	if !isBetter || t == from.tenant || c.element == nil {
		return nil
	}
	b, bytes := c.budget, c.bytes
	if to := b.accounts[t]; t.IsAuthenticated && to != nil && to.used-to.passing+bytes > b.share {
		return exhausted("the clients of namespace "+t.Name, b.share)
	}
	passing := c.passing
	c.addPassingLocked(-passing)
	c.addLocked(-bytes)
	from.connections.Remove(c.element)
	b.dropIfUnusedLocked(from)
	c.account = b.accountLocked(t)
	c.element = c.account.connections.PushBack(c)
	c.addLocked(bytes)
	c.addPassingLocked(passing)
	return nil
}

// disconnect closes the connection because of a limit. It may block.
func (c *connection) disconnect(reason error) {
	c.budget.mu.Lock()
	tenant := c.account.tenant
	c.budget.mu.Unlock()
	c.budget.logClosed(tenant, reason)
	_ = c.closer.Close()
}

func (c *connection) close() {
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.closeLocked()
}

func (c *connection) closeLocked() {
	c.isClosed = true
	for _, s := range c.streams {
		s.closeLocked(byClient)
	}
	c.releaseIfDoneLocked()
}

func (c *connection) releaseIfDoneLocked() {
	if c.isClosed && len(c.streams) == 0 && c.element != nil {
		c.addLocked(-c.bytes)
		c.account.connections.Remove(c.element)
		c.element = nil
		c.budget.dropIfUnusedLocked(c.account)
	}
}
