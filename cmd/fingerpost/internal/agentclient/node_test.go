package agentclient

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
)

func TestRequestWithoutAgentIsRecognizedByThePlugin(t *testing.T) {
	cmd := NewRequest()
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.SetArgs([]string{"GET", "/status", "--admin-socket", filepath.Join(t.TempDir(), "s")})
	err := cmd.ExecuteContext(t.Context())
	var noAgent *podexec.NoAgentError
	if !errors.As(err, &noAgent) || !strings.Contains(err.Error(), "no agent at ") {
		t.Errorf("got %T %[1]v", err)
	}
}
