package unknown_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// callPlaceholder makes a call as if through an unready cluster's placeholder. It reports whether the sidecar is told
// to retry.
func callPlaceholder(t *testing.T, conn *grpc.ClientConn) (bool, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	var trailer metadata.MD
	ctx = metadata.AppendToOutgoingContext(ctx, unknown.NodeHeader, "prod/~ at/cart:80/pkg.S")
	err := conn.Invoke(ctx, "/pkg.S/Do", &emptypb.Empty{}, &emptypb.Empty{}, grpc.Trailer(&trailer))
	return len(trailer.Get(resources.RetryHeader)) > 0, err
}

func TestOneMoreCallThanMayWaitIsAnsweredAtOnce(t *testing.T) {
	for name, test := range map[string]struct {
		limits unknown.WaitLimits
		want   string
	}{
		"of a pod":       {unknown.WaitLimits{Pod: 1}, "1 calls from pod prod/web are already waiting"},
		"of a namespace": {unknown.WaitLimits{Namespace: 1}, "1 calls from namespace prod are already waiting"},
		"in total":       {unknown.WaitLimits{Total: 1}, "1 calls on this node are already waiting"},
	} {
		t.Run(name, func(t *testing.T) {
			waits, ready := unknown.NewWaits(test.limits), make(chan struct{})
			conn := serve(t, newFake(), unknown.Options{
				Waits:  waits,
				Caller: func(context.Context) (string, error) { return "prod/web", nil },
				Readiness: func(namespace, cluster string) resources.Readiness {
					select {
					case <-ready:
						return resources.Readiness{}
					default:
						return resources.Readiness{Reason: cluster + " has no pod", Wait: time.Hour, Ready: ready}
					}
				},
			}, "cart:80")
			type result struct {
				repeat bool
				err    error
			}
			first := make(chan result, 1)
			go func() {
				repeat, err := callPlaceholder(t, conn)
				first <- result{repeat, err}
			}()
			rig.Eventually(t, 30*time.Second, func() error {
				if waits.Len() == 0 {
					return context.DeadlineExceeded
				}
				return nil
			})
			repeat, err := callPlaceholder(t, conn)
			if want := "at/cart:80/pkg.S has no pod"; repeat || status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%v (repeated: %t), want %q and %q", err, repeat, want, test.want)
			}
			close(ready)
			if r := <-first; !r.repeat || status.Code(r.err) != codes.Unavailable {
				t.Errorf("the call that waited: %v (repeated: %t)", r.err, r.repeat)
			}
			if n := waits.Len(); n != 0 {
				t.Errorf("%d calls are still counted", n)
			}
		})
	}
}
