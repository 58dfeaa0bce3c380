package podexec

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/exec"

	"github.com/fingerpost/fingerpost/internal/agents"
)

func TestAgentWhosePodIsReplacedIsNamedAsSuch(t *testing.T) {
	const (
		noAgent  = "fingerpost: no agent at /run/fingerpost-admin/admin.sock: there is no such socket"
		starting = "pod fingerpost-a is starting or being replaced; see kubectl -n fingerpost get pod fingerpost-a"
	)
	c := &Client{namespace: "fingerpost"}
	for _, test := range []struct {
		name   string
		ending bool
		code   int
		stderr string
		want   string
	}{
		{"pod is terminating", true, 1, noAgent, "pod fingerpost-a is being replaced"},
		{"exit code with any text", false, ExitNoAgent, "fingerpost: reworded", starting},
		{"other failure", false, 1, "fingerpost: permission denied", "permission denied"},
	} {
		err := exec.CodeExitError{Err: errors.New("command terminated"), Code: test.code}
		got := c.explain(t.Context(), err, agents.Agent{Pod: "fingerpost-a", Ending: test.ending}, test.stderr)
		if got.Error() != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestExecIsCanceledDuringTheHandshake(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	api := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		cancel()
		select {
		case <-t.Context().Done():
		case <-time.After(time.Minute):
			t.Error("the client still waits")
		}
	}))
	t.Cleanup(api.Close)
	c, err := New(&rest.Config{Host: api.URL}, DefaultNamespace)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Run(ctx, agents.Agent{Pod: "a"}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want a canceled request", err)
	}
}
