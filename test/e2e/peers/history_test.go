//go:build integration

package peers_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// One node loads the call history from its state directory. The others sync it, and pass it to that node's next agent,
// which starts with an empty directory.
func TestReplacedNodeLosesNoHistoryOfCalls(t *testing.T) {
	f, state := newFleet(t), t.TempDir()
	today := int32(time.Now().Unix() / (24 * 60 * 60))
	saved, err := proto.Marshal(&peerv1.HistoryResponse{Since: today - 200, Workloads: []*peerv1.CallingWorkload{{
		Caller: "shop/CronJob/report", Methods: []*peerv1.CalledMethod{{Callee: "shop/Deployment/cart", Method: "shop.v1.Cart/List", First: today - 190, Last: today - 12}},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(state, "call-history"), append([]byte("fingerpost call history, version 1\n"), saved...), 0o600); err != nil {
		t.Fatal(err)
	}
	f.startAgent("node-1", "--state-dir", state)
	f.startAgent("node-2")
	f.startAgent("node-3")
	check := func() {
		t.Helper()
		for node, a := range f.agents {
			a.WaitLive()
			rig.Eventually(t, testbed.Timeout, func() error {
				status, body, err := a.Get("/calls/history")
				var h callstats.History
				if err != nil || status != http.StatusOK || json.Unmarshal([]byte(body), &h) != nil {
					return fmt.Errorf("status %d, %v: %s", status, err, body)
				}
				if len(h.Uses) != 1 || h.Uses[0].Caller.String() != "shop/CronJob/report" || h.Uses[0].Method != "shop.v1.Cart/List" || h.Since >= h.Uses[0].First {
					return fmt.Errorf("the agent of %s knows %s", node, body)
				}
				return nil
			})
		}
	}
	check()
	f.removeAgent("node-1", true)
	f.startAgent("node-1", "--state-dir", t.TempDir())
	check()
}
