//go:build integration

package commands_test

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestSupportBundleHasWhatTheAPIServerReaches(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	// The API server does not proxy to loopback addresses.
	const ip = "10.77.9.1"
	harness.ThisNetwork(t).Claim(t, ip)
	l, err := net.Listen("tcp", ip+":9645")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, "requested", r.URL.Path) })}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { server.Close() })
	s.SetReady(t, s.CreatePod(t, podtest.New(ns, "c-1", podtest.Container("controller"))), true, ip)

	file := filepath.Join(t.TempDir(), "bundle.tar.gz")
	out, errs, code := testbed.RunCommand(t, "support-bundle", "--kubeconfig", s.Kubeconfig, "--agents-namespace", ns, "--output-file", file)
	if code != 0 || !strings.Contains(out, file+": ") || !strings.Contains(errs, "1 of 1 pod") {
		t.Errorf("exit %d, %s, %s", code, out, errs)
	}
	if st, err := os.Stat(file); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", st, err)
	}
	for name, want := range map[string]string{"controller/c-1/metrics.txt": "requested /metrics", "index.txt": "controller/c-1/controller.log"} {
		if text, err := exec.Command("tar", "-xzOf", file, "fingerpost-support/"+name).CombinedOutput(); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s: %v, %s", name, err, text)
		}
	}
	testbed.CheckRefused(t, 2, "--max-size", nil, "support-bundle", "--max-size", "0")
	testbed.CheckRefused(t, 1, "no such file", nil, "support-bundle", "--kubeconfig", s.Kubeconfig, "--output-file", filepath.Join(t.TempDir(), "none", "b.tar.gz"))
}
