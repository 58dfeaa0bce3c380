//go:build kind

package e2e_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const outsider = "outsider" // a namespace without labels

// TestCheckNamesPlantedFaults breaks a working application in one way at a time. check must name each fault, and its
// remedy must work as printed. Each step builds on the previous one.
func TestCheckNamesPlantedFaults(t *testing.T) {
	removeAll(t)
	installRouteCRD(t)
	installChart(t, "--set", "platform=kind,controller.enabled=true")
	t.Cleanup(func() {
		_, _ = run(cleanup(t), "", "kubectl", "delete", "namespace", shop, outsider, "--ignore-not-found")
	})
	for _, step := range []smokeStep{
		{"Healthy", startHealthy},
		{"SidecarPredatesMTLS", plantOldSidecar},
		{"CallerWithoutSidecar", plantCallerWithoutSidecar},
		{"HostPort", plantHostPort},
		{"MissingSidecarImage", plantMissingImage},
		{"TightCPULimit", plantTightLimit},
		{"MissingBackend", plantMissingBackend},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

func startHealthy(t *testing.T) {
	kubectl(t, "create", "namespace", shop)
	deployServer(t, "cart", "")
	kubectl(t, "-n", shop, "create", "service", "clusterip", "cart", "--tcp=50051")
	kubectl(t, "-n", shop, "patch", "service/cart", "--type=merge", "-p", `{"spec":{"ports":[{"name":"grpc","port":50051}]}}`)
	deployClient(t, shop, "web", cartHost+":50051")
	eventually(t, waitTimeout, func() error { // injection takes a few seconds to become active
		_, _ = tryKubectl(t, "-n", shop, "label", "deployment/web", "fingerpost.dev/inject-")
		_, err := tryKubectl(t, "-n", shop, "label", "deployment/web", "fingerpost.dev/inject=envoy")
		if err == nil && !strings.Contains(kubectl(t, "-n", shop, "get", "deployment/web", "-o", "jsonpath={.spec.template}"), "envoy") {
			err = errors.New("the label was not copied to the template")
		}
		return err
	})
	waitRecovered(t, shop, "web")
	eventually(t, waitTimeout, func() error {
		if out, err := hostProgram(t, "check"); err != nil || strings.Count(strings.TrimSpace(out), "\n") > 0 {
			return fmt.Errorf("check prints more than one line for a healthy installation (%v):\n%s", err, out)
		}
		return nil
	})
}

func plantOldSidecar(t *testing.T) {
	kubectl(t, "label", "namespace", shop, "fingerpost.dev/inject=envoy", mtls.Label+"="+mtls.Permissive)
	findings := waitNamed(t, diagnosis.RestartNeeded, "pod/web-", "pod/cart-", "no mTLS")
	if steps := strictSteps(t); len(steps) != 2 {
		t.Errorf("tls status --check lists %+v, want the restarts of web and cart", steps)
	}
	for _, f := range findings {
		runRemedy(t, f)
	}
	waitRecovered(t, shop, "web")
	for _, step := range strictSteps(t) {
		if step.Action == mtls.Reconnect {
			runPrinted(t, step.Command)
		}
	}
	waitReadyForStrict(t)
	labelShop(t, mtls.Label+"="+mtls.Strict)
	waitRecovered(t, shop, "web")
}

func plantCallerWithoutSidecar(t *testing.T) {
	kubectl(t, "create", "namespace", outsider)
	deployClient(t, outsider, "web", cartHost+":50051")
	findings := waitNamed(t, diagnosis.PlaintextRejected, outsider+"/web", "cart", "50051", "no sidecar")
	waitFailing(t, outsider, "web")
	if len(strictSteps(t)) == 0 {
		t.Error("tls status --check does not list the caller")
	}
	runRemedy(t, findings[0])
	waitRecovered(t, outsider, "web")
	waitReadyForStrict(t)
	kubectl(t, "-n", outsider, "delete", "deployment/web")
}

func plantHostPort(t *testing.T) {
	deployServer(t, "collector", ", hostPort: 4317")
	deployClient(t, shop, "app", "$(HOST_IP):4317")
	findings := waitNamed(t, diagnosis.PlaintextRejected, "collector", "host port 4317")
	waitFailing(t, shop, "app")
	runRemedy(t, findings[0])
	waitRecovered(t, shop, "app")
	waitReadyForStrict(t)
	kubectl(t, "-n", shop, "delete", "deployment/app", "deployment/collector")
}

func plantMissingImage(t *testing.T) {
	const image = "localhost:1/missing:v1"
	annotateWeb(t, `"fingerpost.dev/sidecar-image":"`+image+`"`)
	findings := waitNamed(t, diagnosis.SidecarStartFailed, "web", image, "fingerpost.dev/sidecar-image")
	annotateWeb(t, `"fingerpost.dev/sidecar-image":null`)
	runRemedy(t, findings[0])
	waitRecovered(t, shop, "web")
}

func plantTightLimit(t *testing.T) {
	annotateWeb(t, `"fingerpost.dev/sidecar-cpu-limit":"15m"`)
	rolledOut(t, shop, "deployment/web")
	waitNamed(t, diagnosis.SidecarStarved, "web", "fingerpost.dev/sidecar-cpu-limit")
	annotateWeb(t, `"fingerpost.dev/sidecar-cpu-limit":null`)
	waitRecovered(t, shop, "web")
}

func plantMissingBackend(t *testing.T) {
	const route = `{"apiVersion": "gateway.networking.k8s.io/v1", "kind": "GRPCRoute",
		"metadata": {"name": "canary", "namespace": "shop"},
		"spec": {"parentRefs": [{"group": "", "kind": "Service", "name": "cart"}], "rules": [{"backendRefs": [
			{"name": "cart", "port": 50051, "weight": 90}, {"name": "cart-canary", "port": 50051, "weight": 10}]}]}}`
	mustApply(t, route)
	waitNamed(t, diagnosis.RouteUnresolved, "canary", "cart-canary")
	waitFailing(t, shop, "web")
	mustApply(t, edit(t, route, "cart-canary", "cart"))
	waitRecovered(t, shop, "web")
}

func installRouteCRD(t *testing.T) {
	t.Helper()
	module, err := run(t.Context(), "", "go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api")
	if err != nil {
		t.Fatal(err)
	}
	for _, resource := range []string{"grpcroutes", "httproutes", "referencegrants"} {
		crd := strings.TrimSpace(module) + "/config/crd/standard/gateway.networking.k8s.io_" + resource + ".yaml"
		kubectl(t, "apply", "--server-side", "-f", crd)
		t.Cleanup(func() { _, _ = run(cleanup(t), "", "kubectl", "delete", "-f", crd) })
	}
}

// deployServer starts a server in the shop. portFields are further fields of its port.
func deployServer(t *testing.T, name, portFields string) {
	t.Helper()
	strategy := "RollingUpdate"
	if portFields != "" { // two pods cannot have the same host port
		strategy = "Recreate"
	}
	deploy(t, shop, name, "STRATEGY", strategy, "CONTAINER", "server", "ARGS", "serve, -services, shop.v1.Cart",
		"PORTS", "{name: grpc, containerPort: 50051"+portFields+"}")
}

func deployClient(t *testing.T, namespace, name, target string) {
	t.Helper()
	deploy(t, namespace, name, "STRATEGY", "RollingUpdate", "CONTAINER", "client", "PORTS", "",
		"ARGS", `call, "-services=shop.v1.Cart@`+target+`", -callers=1, -streams=0, -every=20ms, -timeout=2s`)
}

func deploy(t *testing.T, namespace, name string, parts ...string) {
	t.Helper()
	parts = append(parts, "{name: NAME,", "{name: "+name+",", "app: NAME", "app: "+name, "namespace: SPACE", "namespace: "+namespace,
		"NODE", workers(t)[0])
	mustApply(t, edit(t, read(t, "faults.yaml"), parts...))
	rolledOut(t, namespace, "deployment/"+name)
}

func annotateWeb(t *testing.T, annotations string) {
	t.Helper()
	kubectl(t, "-n", shop, "patch", "deployment/web", "--type=merge",
		"-p", `{"spec":{"template":{"metadata":{"annotations":{`+annotations+`}}}}}`)
}

// waitNamed waits until check has findings of a kind that together contain the texts, and logs how long that took.
func waitNamed(t *testing.T, kind *diagnosis.Kind, texts ...string) (findings []preflight.Finding) {
	t.Helper()
	took := eventually(t, waitTimeout, func() error {
		out, err := hostProgram(t, "check", "-o", "json")
		var report preflight.Report
		if json.Unmarshal([]byte(out), &report) != nil {
			return fmt.Errorf("check prints no report (%v): %s", err, out)
		}
		findings = slices.DeleteFunc(report.Findings, func(f preflight.Finding) bool { return f.Code != kind.Code })
		for _, text := range texts {
			if !strings.Contains(fmt.Sprint(findings), text) {
				return fmt.Errorf("no finding %s has %q: %+v", kind.Code, text, findings)
			}
		}
		return nil
	})
	out, _ := hostProgram(t, "check")
	t.Logf("check named %s after %.0f s:\n%s", kind.Code, took.Seconds(), out)
	if strings.HasPrefix(out, "OK") {
		t.Errorf("check is OK despite %s", kind.Code)
	}
	return findings
}

var commandInText = regexp.MustCompile(`kubectl [^;]*`)

// runRemedy runs the command that a finding has, or that its remedy ends with.
func runRemedy(t *testing.T, f preflight.Finding) {
	t.Helper()
	if f.Command == "" {
		f.Command = commandInText.FindString(f.Means)
	}
	runPrinted(t, f.Command)
}

func runPrinted(t *testing.T, command string) {
	t.Helper()
	if command == "" {
		t.Fatal("no command was printed")
	}
	t.Log("$", command)
	mustRun(t, "sh", "-ec", command)
}

// strictSteps returns the steps of "tls status --check", whose exit code must agree with them.
func strictSteps(t *testing.T) []mtls.Step {
	t.Helper()
	out, err := hostProgram(t, "tls", "status", "--check", "-n", shop, "-o", "json")
	var verdict struct{ Steps []mtls.Step }
	exit, hasFailed := errors.AsType[*exec.ExitError](err)
	if json.Unmarshal([]byte(out), &verdict) != nil || hasFailed != (len(verdict.Steps) > 0) || hasFailed && exit.ExitCode() != 1 {
		t.Fatalf("tls status --check ends with %v:\n%s", err, out)
	}
	return verdict.Steps
}

func waitReadyForStrict(t *testing.T) {
	t.Helper()
	took := eventually(t, waitTimeout, func() error {
		if steps := strictSteps(t); len(steps) > 0 {
			return fmt.Errorf("tls status --check lists %+v", steps)
		}
		return nil
	})
	t.Logf("tls status --check passed after %.0f s", took.Seconds())
}

// recentCalls returns a client's own count of its calls in the last seconds.
func recentCalls(t *testing.T, namespace, name string) (succeeded, failed int64, err error) {
	list := slices.DeleteFunc(pods(t, namespace, "app="+name), func(p corev1.Pod) bool { return !isReady(&p) })
	if len(list) != 1 {
		return 0, 0, fmt.Errorf("%s/%s has %d ready pods", namespace, name, len(list))
	}
	lines, err := logs(t, namespace, list[0].Name, "client", time.Now().Add(-5*time.Second))
	lines = slices.DeleteFunc(lines, func(l traffic.Line) bool { return l.Kind != traffic.KindTally })
	if len(lines) < 3 {
		return 0, 0, fmt.Errorf("%s has logged %d tallies (%v)", list[0].Name, len(lines), err)
	}
	first, last := lines[0].Tally, lines[len(lines)-1].Tally
	return last.Unary - first.Unary, last.Failed - first.Failed, nil
}

func waitFailing(t *testing.T, namespace, client string) {
	t.Helper()
	eventually(t, waitTimeout, func() error {
		_, failed, err := recentCalls(t, namespace, client)
		if err == nil && failed == 0 {
			err = fmt.Errorf("no call of %s/%s fails", namespace, client)
		}
		return err
	})
}

// waitRecovered waits until the rollouts are complete, a client's calls succeed, and check is OK.
func waitRecovered(t *testing.T, namespace, client string) {
	t.Helper()
	start := time.Now()
	rolledOut(t, shop, "deployment")
	rolledOut(t, namespace, "deployment/"+client)
	eventually(t, waitTimeout, func() error {
		succeeded, failed, err := recentCalls(t, namespace, client)
		if err == nil && (succeeded == 0 || failed > 0) {
			err = fmt.Errorf("%d calls of %s/%s succeeded, and %d failed", succeeded, namespace, client, failed)
		}
		return err
	})
	eventually(t, waitTimeout, func() error {
		if out, err := hostProgram(t, "check"); err != nil || !strings.HasPrefix(out, "OK") {
			return fmt.Errorf("check is not OK (%v):\n%s", err, out)
		}
		return nil
	})
	t.Logf("calls succeeded and check was OK after %.0f s", time.Since(start).Seconds())
}
