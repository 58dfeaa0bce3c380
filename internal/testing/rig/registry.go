package rig

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

// Registry returns the binary of an image registry, and a configuration file for its command "serve". The registry
// listens on an address without TLS, and keeps images in memory.
func Registry(t testing.TB, address string) (program, config string) {
	t.Helper()
	config = filepath.Join(t.TempDir(), "registry.yaml")
	text := "version: 0.1\nstorage: {inmemory: {}}\nhttp: {addr: '" + address + "'}\n"
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(Tool(t, tools.Servers), "usr/bin/docker-registry"), config
}

// PushImage pushes an image archive to a [Registry] with skopeo, as a user other than root. The name has a host and a
// tag.
func PushImage(t testing.TB, archive, name string) {
	t.Helper()
	home, err := os.MkdirTemp("", "skopeo-") // other users cannot enter t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(home) }()
	cmd := exec.Command(Program(t, "skopeo"), "copy", "--all", "--preserve-digests", "--dest-tls-verify=false",
		"oci-archive:image.tar", "docker://"+name)
	cmd.Dir, cmd.Env = home, []string{"HOME=" + home, "XDG_RUNTIME_DIR=" + home}
	content, err := os.ReadFile(archive)
	file := filepath.Join(home, "image.tar")
	if err == nil {
		err = os.WriteFile(file, content, 0o600)
	}
	if err == nil && os.Geteuid() == 0 {
		const nobody = 65534
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
		err = errors.Join(os.Chown(home, nobody, nobody), os.Chown(file, nobody, nobody))
	}
	if err != nil {
		t.Fatal(err)
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}
