//go:build integration

package commands_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// A demo uses no fixed port or path, so two demos can run at the same time.
func TestTwoDemosRunAtTheSameTime(t *testing.T) {
	envoy := harness.Tool(t, "envoy")
	t.Setenv("TMPDIR", t.TempDir())
	var demos sync.WaitGroup
	for _, full := range []bool{false, true} {
		demos.Go(func() {
			out, errs, code := testbed.RunCommand(t, "demo", "--envoy", envoy, fmt.Sprint("--full=", full))
			if code != 0 || errs != "" {
				t.Errorf("exit %d: %s\n%s", code, errs, out)
			}
			if !full {
				checkShortDemo(t, out, `weight:\n( +cart-7d9c5-[ab] +\d+ ?█*\n){2} +cart-7d9c5-c +[0-3]\b.*\n`)
				return
			}
			for _, want := range []string{
				"shop.v1.Payments, through the sidecar: pay-7d9c5-b (12)\n\nDone: ",
				"shop.v1.Payments, proxyless: pay-7d9c5-a (12)",
				"shop.v1.Stock, through the sidecar: stock-7d9c5-a (12)",
				"Unimplemented: unknown service shop.v1.Nobody",
				"shop/web-7d9c5-a → shop/pay-7d9c5-a  shop.v1.Payments/Say  UNAVAILABLE", "the service: nothing is listening on 127.0.0.",
				"shop/Deployment/web  shop/Deployment/pay ",
			} {
				if !strings.Contains(out, want) {
					t.Errorf("the demo does not print %q:\n%s", want, out)
				}
			}
			// On a busy machine, pauses can change the weights, so the shares vary.
			for _, want := range []string{
				`through an Envoy sidecar:\n( +cart-7d9c5-[abc] +[1-9]\d* █*\n){3}`,
				`becomes slow.*\n.*weight:\n( +cart-7d9c5-[ab] +\d\d █+\n){2} +cart-7d9c5-c +[0-3]\b`,
				`shop/cart-7d9c5-c .*(slow|capacity)`,
				`is deleted.*\n( +cart-7d9c5-[ab] +[1-9]\d* █*\n){2}\n`,
				`proxyless:\n( +cart-7d9c5-[ab] +[1-9]\d* █*\n){2}\n`,
			} {
				if !regexp.MustCompile(want).MatchString(out) {
					t.Errorf("the demo's output does not match %s:\n%s", want, out)
				}
			}
		})
	}
	demos.Wait()
	left, err := filepath.Glob(filepath.Join(os.Getenv("TMPDIR"), "*"))
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

func TestKeptDemoSuggestsCommandsThatShowItsFaults(t *testing.T) {
	demo, err := rig.Start(t.TempDir(), "demo", testbed.Program, "demo", "--keep", "--envoy", harness.Tool(t, "envoy"))
	if err != nil {
		t.Fatal(err)
	}
	defer demo.Stop()
	for command, want := range map[string]string{
		"top --by pod":     `cart-7d9c5-c .*(slow|capacity)`,
		"explain workload": `cart-7d9c5-c`,
		"explain call":     `nothing is listening`,
	} {
		rig.Eventually(t, 3*testbed.Timeout, func() error {
			line := regexp.MustCompile(command + ` .*--admin-socket .*\n`).FindString(demo.Tail())
			if line == "" {
				return fmt.Errorf("the demo does not suggest %s:\n%s", command, demo.Tail())
			}
			if out, errs, _ := testbed.RunCommand(t, strings.Fields(line)...); !regexp.MustCompile(want).MatchString(out) {
				return fmt.Errorf("the output of %s does not match %s:\n%s%s", command, want, out, errs)
			}
			return nil
		})
	}
}

func TestDemoWithoutEnvoySaysSo(t *testing.T) {
	t.Setenv("ENVOY", "")
	t.Setenv("PATH", t.TempDir())
	out, errs, code := testbed.RunCommand(t, "demo")
	if code != 0 || errs != "" || !strings.Contains(out, "Envoy was not found, so the steps that need a sidecar are skipped") {
		t.Errorf("exit %d: %s\n%s", code, errs, out)
	}
	// The standard deviation of a pod's 300 calls is 14.
	checkShortDemo(t, out, `proxyless gRPC client:\n( +cart-7d9c5-[abc] [1-4]\d\d █+\n){3}`)
}

// checkShortDemo checks that the output fits a terminal of 80 by 24, and ends with the given step and a success.
func checkShortDemo(t *testing.T, out, lastStep string) {
	t.Helper()
	for _, want := range []string{`^(.{0,80}\n)+$`, `^(.*\n){1,23}$`, lastStep + `\nDone: `} {
		if !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("the demo's output does not match %s:\n%s", want, out)
		}
	}
}

func TestDemoWithAMissingEnvoyFails(t *testing.T) {
	_, errs, code := testbed.RunCommand(t, "demo", "--envoy", "/nowhere/envoy")
	if code != 2 || strings.Count(errs, "\n") != 1 {
		t.Errorf("exit %d: %q, want one line and 2", code, errs)
	}
}
