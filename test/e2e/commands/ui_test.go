//go:build integration

package commands_test

import (
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestUIShowsTheCallsOfASidecar(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	w.Serve("cart-1-a", []string{"shop.v1.Cart"})
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1))
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	conn := s.StartSidecar(t, "delta", "prod/web-1-a").Conn
	rig.Eventually(t, testbed.Timeout, func() error {
		_, err := demo.Say(t.Context(), conn, "shop.v1.Cart")
		return err
	})
	if err := conn.Invoke(t.Context(), "/shop.v1.Cart/Missing", &emptypb.Empty{}, &emptypb.Empty{}); status.Code(err) != codes.Unimplemented {
		t.Fatalf("a call to a method that the server lacks: %v", err)
	}

	p := testbed.StartUI(t, nil, "--admin-socket", a.AdminSocket)
	var overview struct {
		Edges []struct {
			From, To struct{ ID string }
			Failed   uint64 `json:"total_failed"`
		}
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if err := p.Get(t, "calls", &overview); err != nil {
			return err
		}
		if len(overview.Edges) != 1 || overview.Edges[0].Failed != 1 {
			return fmt.Errorf("the page has %+v", overview.Edges)
		}
		return nil
	})
	edge := overview.Edges[0]
	var details struct{ Calls []callstats.Call }
	if err := p.Get(t, "edge?from="+edge.From.ID+"&to="+edge.To.ID, &details); err != nil || len(details.Calls) != 1 {
		t.Fatalf("the failed calls of %+v: %+v, %v", edge, details, err)
	}
	call := details.Calls[0]
	var explained agent.Explanation
	err := p.Get(t, fmt.Sprintf("explain?from=%s/%s&authority=%s&method=%s", call.Caller.Namespace, call.Caller.Pod, call.Authority, call.Method), &explained)
	if err != nil || explained.Verdict == "" || len(explained.Facts) == 0 {
		t.Errorf("explanation %+v, %v", explained, err)
	}
}
