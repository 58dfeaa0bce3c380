//go:build kind

package e2e_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

const (
	// registryHost exists only in the nodes' containerd configuration.
	registryHost = "registry.test"
	// fromRegistry are the Helm values for the registry's image, without the tag. The nodes may still have an earlier
	// run's image.
	fromRegistry = "image.pullPolicy=Always,image.repository=" + registryHost + "/fingerpost,image.tag="
)

// startRegistry runs a registry on the control plane's node until the test ends, and pushes the agents' image with the
// tags. It returns the registry's address.
func startRegistry(t *testing.T, tags ...string) string {
	t.Helper()
	node := controlPlane(t)
	address := kubectl(t, "get", "node", node, "-o", `jsonpath={.status.addresses[?(@.type=="InternalIP")].address}`) + ":5000"
	program, config := rig.Registry(t, address)
	docker(t, "cp", program, node+":/usr/local/bin/registry")
	docker(t, "cp", config, node+":/etc/registry.yaml")
	docker(t, "exec", node, "systemd-run", "--collect", "--unit=registry", "/usr/local/bin/registry", "serve", "/etc/registry.yaml")
	t.Cleanup(func() {
		if _, err := run(cleanup(t), "", "docker", "exec", node, "systemctl", "stop", "registry"); err != nil {
			t.Error(err)
		}
	})
	eventually(t, waitTimeout, func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	archive := agentImage(t, "../../bin/fingerpost", "registry")
	for _, tag := range tags {
		rig.PushImage(t, archive, address+"/fingerpost:"+tag)
	}
	for node := range nodes(t) {
		pullFrom(t, node, address)
	}
	return address
}

// pullFrom sets the address at which a node expects the registry.
func pullFrom(t *testing.T, node, address string) {
	t.Helper()
	const script = `mkdir -p "$0" && echo "server = 'http://$1'" >"$0/hosts.toml"`
	docker(t, "exec", node, "sh", "-c", script, "/etc/containerd/certs.d/"+registryHost, address)
}

func TestInstallationRecoversFromAWrongTag(t *testing.T) {
	removeAll(t)
	startRegistry(t, "v1")
	const install = "install fingerpost ../chart --create-namespace --wait --set " + fromRegistry
	installWrongTag := func() {
		t.Helper()
		if out, err := tryHelm(t, strings.Fields(install+"typo --timeout 5s")...); err == nil {
			t.Fatalf("the installation succeeded:\n%s", out)
		}
		eventually(t, waitTimeout, func() error {
			out := kubectl(t, "-n", agents, "get", "pods", "-l", agentLabel, "-o", "jsonpath={..waiting.message}")
			if !strings.Contains(out, "typo: not found") {
				return fmt.Errorf("no agent waits for the image: %s", out)
			}
			return nil
		})
	}
	installWrongTag()
	// --cascade=foreground would wait for the pods, but it raises the generation of the admission policies. Kubernetes
	// can then write that generation to the status of their replacements, which Helm never considers ready.
	helm(t, "uninstall", "fingerpost", "--wait")
	kubectl(t, "-n", agents, "wait", "--for=delete", "pods", "-l", agentLabel, "--timeout", waitTimeout.String())
	installWrongTag()
	helm(t, strings.Fields("upgrade --"+install+"v1")...)
	agentsReady(t)
	removeAll(t)
}
