package shell_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestCommand(t *testing.T) {
	for _, c := range []struct {
		format string
		args   []any
		want   string
	}{
		{"kubectl -n %s logs %s > out", []any{"shop", "POD"}, "kubectl -n shop logs POD > out"},
		{"helm rollback %s %s", []any{"fp", 3}, "helm rollback fp 3"},
		{"kubectl label %s %s-", []any{[]string{"ns/a", "ns/b c"}, "a.dev/b"}, "kubectl label ns/a 'ns/b c' a.dev/b-"},
		{"kubectl get service/%s", []any{"it's"}, `kubectl get 'service/it'\''s'`},
		{"kubectl get %s %s", []any{"", "%s"}, "kubectl get '' %s"},
		{"kubectl get pod/%s", []any{"-a"}, "kubectl get pod/-a"},
		{"kubectl delete pod %s", []any{[]string{"--all", "-A"}}, "kubectl delete pod ./--all ./-A"},
		{"kubectl delete pod %s%s", []any{"", "--all"}, "kubectl delete pod ./--all"},
		{"kubectl -n %s get %s", []any{"-A", "-A"}, "kubectl -n=-A get ./-A"},
		{"kubectl --context %s %s", []any{"-a b", "-c"}, "kubectl --context='-a b' ./-c"},
		{" --%s %s", []any{"header", "a=b"}, " --header a=b"},
	} {
		if got := shell.Command(c.format, c.args...); got != c.want {
			t.Errorf("%q with %q is %q, want %q", c.format, c.args, got, c.want)
		}
	}
}

func TestShellPassesOddNamesAsText(t *testing.T) {
	dir := t.TempDir()
	stub := "#!/bin/sh\nprintf '%s\\0' \"$@\"\n"
	if err := os.WriteFile(filepath.Join(dir, "kubectl"), []byte(stub), 0o700); err != nil {
		t.Fatal(err)
	}
	check := func(command string, want ...string) {
		t.Helper()
		sh := exec.CommandContext(t.Context(), "/bin/sh", "-c", command)
		sh.Dir, sh.Env = dir, []string{"PATH=" + dir, "HOME=" + dir}
		out, err := sh.CombinedOutput()
		got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s passed %q, want %q: %v", command, got, want, err)
		}
	}
	names := []string{"", "job$(echo x)", "`echo x`", "$HOME", "~", "a'b", "''", "a; echo x", "{a,b}", "a\\", "größe"}
	for c := byte(1); c < 128; c++ {
		if c != '-' {
			names = append(names, string(c)+"a"+string(c))
		}
	}
	for _, name := range names {
		check(format.DeletePodCommand(name, name), "-n", name, "delete", "pod", name)
	}
	const odd = `a "b' $(echo x)`
	check(format.RestartCommand(nodecache.Workload{Namespace: "shop", Kind: "Deployment", Name: odd}, "pod"),
		"-n", "shop", "rollout", "restart", "deployment/"+odd)
	check(callstats.Marking{AppProtocol: "a'b"}.Command("shop/"+odd, 80),
		"-n", "shop", "patch", "service/"+odd, "-p", `{"spec":{"ports":[{"port":80,"appProtocol":"a'b"}]}}`)
	check(format.DeletePodCommand("-A", "--all"), "-n=-A", "delete", "pod", "./--all")
}
