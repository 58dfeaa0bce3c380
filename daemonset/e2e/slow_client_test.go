//go:build kind

package e2e_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// A connection that the sidecar passes through stays with one pod, so one connection that reaches all pods was
// load-balanced from its start.
func TestSlowJavaClientIsBalancedFromItsFirstConnection(t *testing.T) {
	const name = "java-client"
	if !isDefaultMode() {
		t.Skip("callers dial Services only without MODE")
	}
	image := filepath.Join(t.TempDir(), "image.tar")
	mustRun(t, "java-client/image.sh", image)
	loadImage(t, image)
	install(t)
	waitPods(t, "app=cart", 3)
	waitConsistent(t)

	t.Cleanup(func() { _, _ = run(cleanup(t), "", "kubectl", "-n", shop, "delete", "pod", name, "--ignore-not-found") })
	mustApply(t, read(t, "java-client.yaml"))
	var pod corev1.Pod
	eventually(t, 10*time.Minute, func() error {
		if err := get(t, &pod, "-n", shop, "pod", name); err != nil {
			return err
		}
		if pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			return fmt.Errorf("the client is %s", pod.Status.Phase)
		}
		return nil
	})
	log := kubectl(t, "-n", shop, "logs", name, "-c", "client")
	if pod.Status.Phase != corev1.PodSucceeded || !injected(&pod) {
		t.Fatalf("the client has the phase %s, and a sidecar: %v\n%s", pod.Status.Phase, injected(&pod), log)
	}

	var result struct {
		Connections int
		Answers     map[string]int // by pod
	}
	summary := regexp.MustCompile(`(?m)^\{.*`).FindString(log) // the other lines are the JVM's warnings
	if err := json.Unmarshal([]byte(summary), &result); err != nil {
		t.Fatalf("%v in\n%s", err, log)
	}
	t.Logf("%+v", result)
	if result.Connections != 1 {
		t.Errorf("the client opened %d connections, want 1", result.Connections)
	}
	for server := range names(t, "app=cart") {
		if result.Answers[server] == 0 {
			t.Errorf("%s got no calls: %v", server, result.Answers)
		}
	}
}
