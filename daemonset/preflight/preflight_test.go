package preflight_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(rig.Main{M: m}) }

func check(t *testing.T, config *rest.Config, namespace string) *preflight.Report {
	t.Helper()
	r := &preflight.Report{Shell: preflight.Shell{Chart: preflight.SourceChart, Image: "registry.example/fingerpost:v1"}}
	if err := preflight.Cluster(t.Context(), r, config, namespace); err != nil {
		t.Fatal(err)
	}
	return r
}

// checkFinding checks that a finding has the given state and contains all of words.
func checkFinding(t *testing.T, r *preflight.Report, about string, state preflight.State, words ...string) {
	t.Helper()
	if err := finding(r, about, state, words...); err != nil {
		t.Error(err)
	}
}

func finding(r *preflight.Report, about string, state preflight.State, words ...string) error {
	for _, f := range r.Findings {
		if f.About != about {
			continue
		}
		for _, w := range words {
			if !strings.Contains(f.Found+" "+f.Means+" "+f.Command+" "+f.Inspect, w) {
				return fmt.Errorf("%+v does not contain %q", f, w)
			}
		}
		if f.State != state {
			return fmt.Errorf("%+v is not %s", f, state)
		}
		return nil
	}
	return fmt.Errorf("nothing about %s: %+v", about, r.Findings)
}

func TestOldClusterReportsMissingAPIs(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Path == "/version" {
			_ = json.NewEncoder(w).Encode(map[string]string{"major": "1", "minor": "28+", "gitVersion": "v1.28.9-gke"})
			return
		}
		w.WriteHeader(http.StatusNotFound)
		_ = json.NewEncoder(w).Encode(metav1.Status{Message: "the server could not find the requested resource"})
	}))
	defer server.Close()
	r := check(t, &rest.Config{Host: server.URL}, "fingerpost")
	checkFinding(t, r, "native sidecars", preflight.Missing, "v1.28.9-gke", "1.29", "grpc mode still works")
	checkFinding(t, r, "EndpointSlices", preflight.Missing)
	checkFinding(t, r, "MutatingAdmissionPolicies", preflight.Note, "1.36", "inject command")
	checkFinding(t, r, "ValidatingAdmissionPolicies", preflight.Note, "1.30")
	if r.Missing() != 2 {
		t.Errorf("%+v", r)
	}
}

func TestAClusterThatCannotBeReachedIsAnError(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	if err := preflight.Cluster(t.Context(), &preflight.Report{}, &rest.Config{Host: "http://" + l.Addr().String()}, "x"); err == nil || !strings.Contains(err.Error(), l.Addr().String()) {
		t.Errorf("%v", err)
	}
}

func TestMachine(t *testing.T) {
	root, socket := t.TempDir(), filepath.Join(t.TempDir(), "a.sock")
	write := func(path, text string) {
		path = filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	machine := func() *preflight.Report {
		r := &preflight.Report{}
		preflight.Machine(context.Background(), r, root, socket)
		return r
	}
	write("proc/self/mountinfo", "30 1 0:1 / / rw - ext4 x rw\n")
	r := machine()
	checkFinding(t, r, "node: SELinux", preflight.Good, "disabled")
	checkFinding(t, r, "node: IPv6", preflight.Note, "off")
	checkFinding(t, r, "node: cgroup2", preflight.Note, "redirect")
	checkFinding(t, r, "node: bpf file system", preflight.Note, "mount-bpffs")
	checkFinding(t, r, "node: AppArmor", preflight.Good, "off")
	if rig.HasAgentCapabilities() && !rig.InUserNamespace() {
		checkFinding(t, r, "node: BPF", preflight.Good)
	}
	checkFinding(t, r, "node: agent", preflight.Note, socket)

	write("proc/self/mountinfo", "31 1 0:2 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n32 1 0:3 / /sys/fs/bpf rw shared:2 - bpf bpf rw\n")
	write("sys/fs/selinux/enforce", "1")
	write("proc/sys/net/ipv6/conf/all/disable_ipv6", "0\n")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	write("sys/module/apparmor/parameters/enabled", "Y\n")
	write("proc/self/attr/current", "cri-containerd.apparmor.d (enforce)\n")
	write("etc/cni/net.d/.lock", "")
	write("etc/cni/net.d/10-kindnet.conflist", `{"cniVersion": "0.3.1", "name": "kindnet", "plugins": [{"type": "ptp"}, {"type": "portmap"}]}`)
	write("etc/cni/net.d/99-loopback.conf", `{"type": "loopback"}`)
	r = machine()
	checkFinding(t, r, "node: AppArmor", preflight.Note, "cri-containerd.apparmor.d", "Unconfined")
	checkFinding(t, r, "node: network plugin", preflight.Good, "kindnet (")
	write("proc/self/attr/apparmor/current", "unconfined\n")
	write("etc/cni/net.d/05-cilium.conflist", `{"cniVersion": "0.3.1", "name": "cilium", "plugins": [{"type": "cilium-cni"}]}`)
	r = machine()
	checkFinding(t, r, "node: AppArmor", preflight.Good, "unconfined")
	checkFinding(t, r, "node: network plugin", preflight.Note, "Cilium (", "endpoint routes")
	checkFinding(t, r, "node: SELinux", preflight.Note, "enforcing", "permission denied")
	checkFinding(t, r, "node: IPv6", preflight.Good)
	checkFinding(t, r, "node: cgroup2", preflight.Good)
	checkFinding(t, r, "node: bpf file system", preflight.Good)
	checkFinding(t, r, "node: agent", preflight.Good)
	if r.Node == "" || r.Missing() != 0 {
		t.Errorf("%+v", r)
	}
}

func TestInstallImageNeedsATagOrDigest(t *testing.T) {
	digest := "@sha256:" + strings.Repeat("0", 64)
	for image, isValid := range map[string]bool{
		"fingerpost:v1": true, "localhost:5000/a/b:1": true, "a/b" + digest: true, "a/b:v1" + digest: true,
		"fingerpost": false, "localhost:5000/a": false, "a/b:v1,c=d": false, "a b:v1": false, "a/b@sha256:0": false,
	} {
		if err := (preflight.Shell{Image: image}).Validate(); (err == nil) != isValid {
			t.Errorf("%s: %v", image, err)
		}
	}
}
