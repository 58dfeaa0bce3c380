package main

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// peakEWMAModel is a model of Linkerd's default algorithm, not Linkerd. It runs in the caller, without a proxy. It
// picks the cheaper of two random pods, where the cost is the peak latency times the calls in flight.
var peakEWMAModel = way{"peak-ewma-model", startModel}

const (
	initialLatency = 30 * time.Millisecond
	latencyDecay   = 10 * time.Second
)

// model is a connection to all pods.
type model struct {
	// mu protects the endpoints' estimates.
	mu        sync.Mutex
	endpoints []*modelEndpoint
}

type modelEndpoint struct {
	conn     *grpc.ClientConn
	latency  float64 // in seconds
	updated  time.Time
	inFlight int
}

func startModel(ctx context.Context, u *setup) error {
	network, err := u.addNetwork()
	if err != nil {
		return err
	}
	m := &model{}
	for _, p := range u.pods {
		conn, err := u.dial(network, p.address())
		if err != nil {
			return err
		}
		if err := invoke(ctx, conn, pingMethod); err != nil {
			return err
		}
		e := &modelEndpoint{conn: conn, latency: initialLatency.Seconds(), updated: time.Now()}
		m.endpoints = append(m.endpoints, e)
	}
	u.callers = append(u.callers, m)
	return nil
}

func (m *model) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	e, began := m.pick(), time.Now()
	err := e.conn.Invoke(ctx, method, request, response, options...)
	m.mu.Lock()
	defer m.mu.Unlock()
	e.inFlight--
	e.observe(time.Since(began).Seconds())
	return err
}

func (*model) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "the model has no streams")
}

func (m *model) pick() *modelEndpoint {
	m.mu.Lock()
	defer m.mu.Unlock()
	order := rand.Perm(len(m.endpoints))
	e, other := m.endpoints[order[0]], m.endpoints[order[1]]
	if other.cost() < e.cost() {
		e = other
	}
	e.inFlight++
	return e
}

// observe raises the estimate to a higher latency immediately, and lowers it gradually.
func (e *modelEndpoint) observe(latency float64) {
	decay := math.Exp(-time.Since(e.updated).Seconds() / latencyDecay.Seconds())
	e.latency, e.updated = max(latency, e.latency*decay+latency*(1-decay)), time.Now()
}

// cost lets the estimate decay toward zero, so that a pod without calls is eventually tried again.
func (e *modelEndpoint) cost() float64 {
	e.observe(0)
	return e.latency * float64(e.inFlight+1)
}
