package main

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/lbmodel"
)

// These ways run a model in real time, in the caller and without a proxy.
var (
	peakEWMAModel      = way{"peak-ewma-model", inCaller(lbmodel.PeakEWMA)}
	tunedPeakEWMAModel = way{"tuned-peak-ewma-model", inCaller(lbmodel.TunedPeakEWMA)}
)

// modelConn is a connection to all pods.
type modelConn struct {
	pods    []*grpc.ClientConn
	created time.Time

	// mu protects the picker.
	mu     sync.Mutex
	picker lbmodel.Picker
}

func inCaller(model lbmodel.Model) func(context.Context, *setup) error {
	return func(ctx context.Context, u *setup) error {
		network, err := u.addNetwork()
		if err != nil {
			return err
		}
		var pods []*grpc.ClientConn
		for _, p := range u.pods {
			conn, err := u.dial(network, p.address())
			if err != nil {
				return err
			}
			if err := invoke(ctx, conn, call{method: pingMethod}); err != nil {
				return err
			}
			pods = append(pods, conn)
		}
		for range u.scenario.callers() {
			u.callers = append(u.callers, &modelConn{pods: pods, created: time.Now(), picker: model(len(pods), newRandom())})
		}
		return nil
	}
}

func newRandom() *rand.Rand { return rand.New(rand.NewPCG(rand.Uint64(), 0)) }

func (m *modelConn) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	m.mu.Lock()
	pod, began := m.picker.Pick(time.Since(m.created)), time.Now()
	m.mu.Unlock()
	err := m.pods[pod].Invoke(ctx, method, request, response, options...)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.picker.Finish(time.Since(m.created), pod, time.Since(began), err == nil)
	return err
}

func (*modelConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "the model has no streams")
}
