//go:build integration

package sidecars_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// A sidecar reports each failed call, and all calls while it is tapped.
func TestSidecarReportsSingleCalls(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	web, _ := w.Serve("web-1-a", []string{"shop.Web"})
	gone := testbed.NewPod("gone-1-a", testbed.NextAddr(), 50051)
	gone.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.Gone"}
	w.Add(gone)
	AddCaller(w, "me-1-a", "10.9.9.9", "")
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/me-1-a")
	recent := func(query string) (calls []callstats.Call, err error) {
		code, text, err := a.Get("/calls/recent" + query)
		if err == nil {
			err = json.Unmarshal([]byte(text), &calls)
		}
		if err != nil {
			return nil, fmt.Errorf("%d, %w: %s", code, err, text)
		}
		return calls, nil
	}
	if _, err := testbed.Call(t, e.Conn, "shop.Web"); err != nil {
		t.Fatal(err)
	}
	if _, err := testbed.Call(t, e.Conn, "shop.Gone"); status.Code(err) != codes.Unavailable {
		t.Fatal(err)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		calls, err := recent("")
		if err != nil || len(calls) == 0 {
			return fmt.Errorf("no call is reported, %w", err)
		}
		c := calls[0]
		if len(calls) != 1 || c.Method != "shop.Gone/Say" || c.Status != "UNAVAILABLE" || c.Reason != "connection failed: connection refused" || c.Caller.String() != "prod/Deployment/me" ||
			c.Caller.Pod != "me-1-a" || c.Callee.Pod != "gone-1-a" || c.Address != gone.Status.PodIP+":50051" || c.Attempts < 1 || c.Seconds <= 0 {
			t.Fatalf("%+v", calls)
		}
		return nil
	})
	rig.Eventually(t, testbed.Timeout, func() error {
		calls, err := recent("?tap=prod/me-1-a&tap=prod/nobody&service=shop.Web")
		if err != nil {
			return err
		}
		if len(calls) == 0 {
			_, err := testbed.Call(t, e.Conn, "shop.Web")
			return fmt.Errorf("no call is reported while the sidecar is tapped, %w", err)
		}
		if c := calls[0]; c.Status != "OK" || c.Callee.Pod != web.Name || c.Failed() {
			t.Fatalf("%+v", c)
		}
		return nil
	})
}
