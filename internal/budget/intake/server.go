package intake

import (
	"context"
	"crypto/tls"
	"net"
	"strconv"

	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Credentials are transport credentials that charge each connection to a budget. A server must get them through
// [Credentials.ServerOptions], and use a [Codec].
type Credentials struct {
	credentials.TransportCredentials
	Budget *Budget
	// Tenant, if set, returns the tenant of a new connection. The context has its [peer.Peer].
	Tenant func(context.Context) Tenant
	// Rewrite, if set, changes each request header before gRPC sees it.
	Rewrite func(hpack.HeaderField) hpack.HeaderField
}

// ServerOptions returns the options of a server with these credentials. They must precede other stream interceptors.
func (c Credentials) ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(c),
		grpc.ChainStreamInterceptor(c.Budget.intercept),
		grpc.ReadBufferSize(0), // conn has a buffer
		grpc.WriteBufferSize(writeBufferSize),
		// gRPC's pool rounds frames up to 16 KiB, and keeps them for two garbage collections after their refund.
		experimental.BufferPool(mem.NopBufferPool{}),
	}
}

// ServerHandshake implements [credentials.TransportCredentials].
func (c Credentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	inner, info, err := c.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}
	var tenant Tenant
	if c.Tenant != nil {
		tenant = c.Tenant(peer.NewContext(context.Background(), &peer.Peer{Addr: inner.RemoteAddr(), AuthInfo: info}))
	}
	bytes := connectionBytes
	if _, ok := raw.(*tls.Conn); ok {
		bytes += tlsBytes
	}
	usage, err := c.Budget.open(inner, tenant, bytes, connectionWork)
	if err != nil {
		_ = inner.Close()
		return nil, nil, err
	}
	return newConn(inner, usage, c.Rewrite), info, nil
}

// Clone implements [credentials.TransportCredentials].
func (c Credentials) Clone() credentials.TransportCredentials {
	c.TransportCredentials = c.TransportCredentials.Clone()
	return c
}

// intercept admits a stream, and charges its messages.
func (b *Budget) intercept(server any, g grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	numbers := metadata.ValueFromIncomingContext(g.Context(), streamHeader)
	if len(numbers) != 1 {
		return handle(server, g) // a later option has replaced the credentials
	}
	number, _ := strconv.ParseUint(numbers[0], 10, 64)
	s := b.takeStream(number)
	if s == nil {
		return status.Error(codes.Canceled, "the stream was closed before it was served")
	}
	defer s.endHandler()
	if err := s.charge(0, lasting); err != nil {
		return err
	}
	return handle(server, &serverStream{ServerStream: g, ctx: context.WithValue(g.Context(), streamKey{}, s), usage: s})
}

// takeStream returns nil if the stream has been released.
func (b *Budget) takeStream(number uint64) *stream {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.streams[number]
	if s != nil {
		delete(b.streams, number)
		s.handler = handlerRunning
	}
	return s
}

func (s *stream) endHandler() {
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	s.handler = handlerReturned
	s.budget().writtenOff -= s.writtenOff
	s.endTurnLocked()
	s.endReadingLocked()
	if s.isClosed {
		s.releaseLocked()
	}
}

func (s *stream) charge(bytes int, l Level) error {
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	return s.chargeLocked(bytes, l)
}

// serverStream is a stream as its handler sees it. The handler must be done with a message before it receives the next.
type serverStream struct {
	grpc.ServerStream
	ctx   context.Context
	usage *stream
}

func (g *serverStream) Context() context.Context { return g.ctx }

// SendMsg implements [grpc.ServerStream].
func (g *serverStream) SendMsg(m any) error {
	if message, ok := m.(proto.Message); ok {
		// The message itself stays alive while the send blocks, and gRPC's pool has no buffers between 32 KiB and 1 MiB.
		size := proto.Size(message)
		own := responseBytes + 4*size
		if size > 32<<10 {
			own = 2*size + max(size, 1<<20)
		}
		if err := g.usage.queue(response{unsent: prefixSize + size, own: own}); err != nil {
			return err
		}
		g.usage.endTurn() // the client may not be reading
	}
	return g.ServerStream.SendMsg(m)
}

// RecvMsg implements [grpc.ServerStream].
func (g *serverStream) RecvMsg(m any) error {
	err := g.receive(m.(proto.Message))
	if err != nil {
		g.usage.endTurn()
	}
	return err
}

func (g *serverStream) receive(m proto.Message) error {
	s := g.usage
	next, err := s.awaitMessage(g.ctx)
	if err != nil {
		return err
	}
	if next.length > longMessage && next.length <= MaxMessage { // gRPC rejects a longer message by its prefix
		if err := s.beginReceiving(g.ctx, next.length); err != nil {
			return err
		}
	}
	if next.isCompressed {
		const maxRatio = 1 << 10 // of gzip
		if err := s.chargeDecoded(2 * min(maxRatio*next.length, MaxMessage)); err != nil {
			return err
		}
	}
	var e encoded
	if err := g.ServerStream.RecvMsg(&e); err != nil {
		return err
	}
	buffer, err := g.join(e.data)
	if err != nil {
		return err
	}
	defer buffer.Free()
	size, err := DecodedSize(buffer.ReadOnlyData(), m)
	if err != nil {
		return err
	}
	if err := s.chargeDecoded(size); err != nil {
		return err
	}
	if err := e.codec.Unmarshal(mem.BufferSlice{buffer}, m); err != nil {
		return status.Errorf(codes.Internal, "failed to decode the message: %v", err)
	}
	return nil
}

// join waits for the stream's turn, and replaces the frames of a message with a single buffer.
func (g *serverStream) join(frames mem.BufferSlice) (mem.Buffer, error) {
	defer frames.Free()
	s := g.usage
	if err := s.beginHandling(g.ctx, frames.Len()); err != nil {
		return nil, err
	}
	s.budget().mu.Lock()
	s.takeMessageLocked()
	s.budget().mu.Unlock()
	if err := s.chargeDecoded(frames.Len()); err != nil {
		return nil, err
	}
	if frames.Len() > 1<<20 { // gRPC's pool would keep the buffer
		return mem.SliceBuffer(frames.Materialize()), nil
	}
	return frames.MaterializeToBuffer(mem.DefaultBufferPool()), nil
}

// chargeDecoded charges bytes until the stream's next receive.
func (s *stream) chargeDecoded(bytes int) error {
	s.budget().mu.Lock()
	defer s.budget().mu.Unlock()
	if err := s.chargeLocked(bytes, inFlight); err != nil {
		return err
	}
	s.decoded += bytes
	if bytes > largeMessage && !s.isReleased {
		s.passing += bytes
		s.connection.addPassingLocked(bytes)
	}
	s.connection.account.addWorkLocked(bytes >> 10) // the tenant's next frames pause for it
	return nil
}

// awaitMessage releases the previous message, and waits for the prefix of the next. It returns the zero message if none
// will come, in which case gRPC knows the reason.
func (s *stream) awaitMessage(ctx context.Context) (next message, err error) {
	b := s.budget()
	b.mu.Lock()
	defer b.mu.Unlock()
	s.endTurnLocked()
	s.refundLocked(s.decoded)
	s.decoded = 0
	s.endPassingLocked()
	for len(s.messages) == 0 && !s.isReadDone && s.failure == nil && ctx.Err() == nil {
		b.mu.Unlock()
		select {
		case <-s.changed:
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
	if len(s.messages) > 0 {
		next = s.messages[0]
	}
	return next, s.failure
}
