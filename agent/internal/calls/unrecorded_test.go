package calls_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func TestClientsWithoutHistoryAreRememberedAfterTheyLeave(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.pod = "" // not authenticated
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1})
	a.waitTotal(get, "OK", 1)
	if _, err := e.stream.CloseAndRecv(); err != nil {
		t.Fatal(err)
	}
	a.NoteUnrecorded(callstats.Silent{Client: "shop/app-5f6b8-1", Reason: "the client is not a sidecar"})
	a.stop()
	a = n.start()
	rig.Eventually(t, soon, func() error {
		got := a.Unrecorded(30)
		if len(got) != 2 || !strings.Contains(got[0].Reason, "not a sidecar (last seen on") || !strings.Contains(got[1].Reason, "not authenticated") {
			return fmt.Errorf("got %+v, want app and web", got)
		}
		return nil
	})
}
