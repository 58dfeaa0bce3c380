package main

import (
	"strings"
	"testing"
)

// setVariables sets FINGERPOST_* variables from a list such as "IMAGE=a NODE=b".
func setVariables(t *testing.T, list string) {
	for variable := range strings.FieldsSeq(list) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv("FINGERPOST_"+name, value)
	}
}

func TestVariableOfARemovedFlagNamesItsReplacement(t *testing.T) {
	for _, test := range []struct {
		variable, line      string
		flag, value         string // the replacement
		replacementVariable string
	}{
		{"NAMESPACE=a", "check", "agents-namespace", "b", "AGENTS_NAMESPACE"},
		{"NODE=true", "check", "local", "true", "LOCAL"},
		{"METHOD=GET", "explain call /", "http-method", "PUT", "HTTP_METHOD"},
		{"IMAGE=a", "inject", "envoy-image", "b", "ENVOY_IMAGE"},
		{"FILE=a", "support-bundle", "output-file", "b", "OUTPUT_FILE"},
		{"NAMESPACE=a", "support-bundle", "agents-namespace", "b", "AGENTS_NAMESPACE"},
		{"IMAGE=a", "test", "test-image", "b", "TEST_IMAGE"},
		{"NAMESPACE=a", "test", "test-namespace", "b", "TEST_NAMESPACE"},
		{"ONCE=1", "top", "watch", "false", ""},
	} {
		t.Run(test.variable+" "+test.line, func(t *testing.T) {
			setVariables(t, test.variable)
			args := strings.Fields(test.line)
			name, _, _ := strings.Cut(test.variable, "=")
			_, err := parse(t, args...)
			if !isUsageError(err) {
				t.Fatalf("got %v, want a usage error", err)
			}
			for _, want := range []string{"FINGERPOST_" + name + " ", "--" + test.flag, test.replacementVariable} {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%q does not name %s", err, want)
				}
			}

			checkReplaced := func(args ...string) {
				t.Helper()
				cmd, err := parse(t, args...)
				if err != nil {
					t.Fatal(err)
				}
				if got := cmd.Flag(test.flag).Value.String(); got != test.value {
					t.Errorf("--%s is %q, want %q", test.flag, got, test.value)
				}
			}
			checkReplaced(append(args, "--"+test.flag+"="+test.value)...)
			if test.replacementVariable != "" {
				setVariables(t, test.replacementVariable+"="+test.value)
				checkReplaced(args...)
			}
		})
	}
}

func TestVariablesThatMeanSomethingElseAreAccepted(t *testing.T) {
	// The kubelet sets these for Services named fingerpost, fingerpost-node and fingerpost-image.
	const serviceLinks = "PORT=tcp://10.0.0.1:80 SERVICE_HOST=10.0.0.1 NODE_PORT=tcp://10.0.0.2:80 " +
		"NODE_SERVICE_HOST=10.0.0.2 IMAGE_PORT=tcp://10.0.0.3:80 IMAGE_SERVICE_HOST=10.0.0.3"
	for _, test := range []struct{ variables, line, flag, want string }{
		// Other commands have flags of these names.
		{"NAMESPACE=a", "services", "namespace", "a"},
		{"NAMESPACE=a", "controller", "namespace", "a"},
		{"METHOD=Get", "tap cart", "method", "Get"},
		{"NODE=worker", "support-bundle", "node", "[worker]"},

		// The variable would not have changed the result.
		{"NAMESPACE=a", "check --local", "local", "true"},
		{"NAMESPACE=a", "uninstall cluster", "agents-namespace", "fingerpost"},
		{"IMAGE=a", "uninstall cluster", "cleanup-image", ""},
		{"IMAGE=a NAMESPACE=a", "test client", "calls", "[]"},
		{"IMAGE=", "test", "test-image", ""},
		{"METHOD=Get", "explain call /", "http-method", ""},
		{"NODE=worker", "check", "local", "false"},
		{"NODE=false", "check", "local", "false"},
		{"ONCE=false", "top", "watch", "true"},
		{"WATCH=false", "top", "watch", "true"},

		{serviceLinks + " NODE_IP=10.1.0.1 POD_NAMESPACE=a", "check", "agents-namespace", ""},
		{serviceLinks, "test", "test-image", ""},
	} {
		t.Run(test.variables+" "+test.line, func(t *testing.T) {
			setVariables(t, test.variables)
			cmd, err := parse(t, strings.Fields(test.line)...)
			if err != nil {
				t.Fatal(err)
			}
			if got := cmd.Flag(test.flag).Value.String(); got != test.want {
				t.Errorf("--%s is %q, want %q", test.flag, got, test.want)
			}
		})
	}
}
