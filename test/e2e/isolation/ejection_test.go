//go:build integration

package isolation_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var routeRetries = options{rule: "timeouts: {backendRequest: 20ms}, retry: {attempts: 3}"}

// failBursts makes concurrent calls that no pod answers properly, so only the ClusterIP can make them succeed.
func (s *service) failBursts(ctx context.Context) error {
	for _, trouble := range []string{"header", "trailer", "hang"} {
		var calls errgroup.Group
		for range 10 {
			calls.Go(func() error {
				ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
				defer cancel()
				if who, err := s.say(ctx, "trouble", trouble); err == nil {
					return fmt.Errorf("%s answered a call with the trouble %q", who, trouble)
				}
				return nil
			})
		}
		if err := calls.Wait(); err != nil {
			return err
		}
	}
	return nil
}

func TestResetsAndTimeoutsEjectNoPodAndAvoidTheClusterIP(t *testing.T) {
	n, e, services := start(t, map[string]options{
		"plain":     {},
		"hashed":    hashed,
		"pinged":    hashed.with(annotations.Keepalive, "5m"),
		"sensitive": hashed.with(annotations.OutlierDetection, "1"),
		"retried":   hashed.with(annotations.RetryOn, "reset"),
		"hedged":    hedged("10ms"),
		"counted":   hedged("10ms").with(annotations.NumRetries, "3"),
		"routed":    routeRetries,
	})
	// The failed connections to a Service without endpoints are no evidence against other pods.
	n.AddService("empty")
	n.ServiceObjects["empty"][0].(*corev1.Service).Spec.ClusterIP = testbed.NextAddr()
	n.Apply()
	rig.Eventually(t, testbed.Timeout, func() error {
		if code, _, err := n.Request(testbed.HTTPRequest{Host: "empty", Path: "/"}); code != http.StatusServiceUnavailable {
			return fmt.Errorf("status %d from a Service without endpoints: %v", code, err)
		}
		return nil
	})
	for name, s := range services {
		// The lease can expire on an overloaded machine. Without a lease, every round fails.
		rig.Eventually(t, testbed.Timeout, func() error {
			if _, err := s.say(testbed.WithTimeout(t)); err != nil {
				return err
			}
			if err := s.failBursts(t.Context()); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			if strings.Contains(e.Admin(t, "/clusters"), "failed_outlier_check") {
				return fmt.Errorf("%s: a pod is ejected", name)
			}
			return nil
		})
	}
}

func TestConnectionFailuresLeadToTheClusterIP(t *testing.T) {
	for name, c := range map[string]struct {
		options
		stopAgent bool
	}{
		"hashed":                  {hashed, false},
		"hedged":                  {hedged("10s"), false},
		"hedged with num-retries": {hedged("10s").with(annotations.NumRetries, "3"), false},
		"hedged without an agent": {hedged("10s"), true},
	} {
		t.Run(name, func(t *testing.T) {
			n, _, services := start(t, map[string]options{"cart": c.options})
			s := services["cart"]
			_, err := s.say(testbed.WithTimeout(t))
			must(t, err)
			if c.stopAgent {
				n.Agent.Stop()
			}
			for _, pod := range s.pods {
				pod.Stop()
			}
			rig.Eventually(t, testbed.Timeout, func() error {
				_, err := s.say(testbed.WithTimeout(t))
				if c.stopAgent && err != nil {
					t.Errorf("a call failed although the sidecar has no lease: %v", err)
				}
				return err
			})
		})
	}
}

// kube-proxy refuses connections while a Service has no pods, which says nothing about the time after.
func TestClusterIPIsUsableSoonAfterAServiceHadNoPods(t *testing.T) {
	for name, o := range map[string]options{"plain": {}, "routed": {rule: "name: all"}} {
		t.Run(name, func(t *testing.T) {
			n, e, services := start(t, map[string]options{"cart": o})
			s := services["cart"]
			clusterIP := n.ServiceObjects["cart"][0].(*corev1.Service).Spec.ClusterIP
			setPods := func(pods ...*corev1.Pod) {
				n.AddService("cart", pods...)
				n.ServiceObjects["cart"][0].(*corev1.Service).Spec.ClusterIP = clusterIP
				n.Pods = pods
				n.Apply()
			}
			say := func() error {
				_, err := s.say(testbed.WithTimeout(t))
				return err
			}
			must(t, say())

			for _, server := range append(s.pods, s.kubeProxy) {
				server.Stop()
			}
			rig.Eventually(t, testbed.Timeout, func() error {
				if say() == nil || !strings.Contains(e.Admin(t, "/clusters"), clusterIP+":80::health_flags::/failed_outlier_check") {
					return errors.New("the ClusterIP is not ejected")
				}
				return nil
			})
			setPods()
			pods := make([]*corev1.Pod, len(s.pods))
			for i := range pods {
				pods[i], s.pods[i] = n.Serve(fmt.Sprint("cart-2-", i), []string{cart})
			}
			setPods(pods...)
			rig.Eventually(t, testbed.Timeout, say)

			kubeProxy, err := demo.StartSample("kube-proxy", clusterIP+":80", []string{cart})
			must(t, err)
			t.Cleanup(kubeProxy.Stop)
			n.Agent.Stop()
			for _, pod := range s.pods {
				pod.Stop()
			}
			for range 10 {
				must(t, say())
			}
		})
	}
}
