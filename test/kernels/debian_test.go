//go:build kernels

package kernels

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

// mirrorEnv overrides the URL of the Debian mirror, which is otherwise taken from the machine's APT sources.
const mirrorEnv = "DEBIAN_MIRROR"

// archive has the releases that Debian has removed from its mirrors.
const archive = "http://archive.debian.org/debian"

// release is a Debian release.
type release struct {
	suite string
	linux string // the series of its kernel
}

var (
	bullseye = release{"bullseye", "5.10"}
	bookworm = release{"bookworm", "6.1"}
	trixie   = release{"trixie", "6.12"}
)

// neededModules matches the modules that a guest keeps.
var neededModules = regexp.MustCompile(`/kernel/(net|lib|crypto|drivers/net/(veth|dummy|ipvlan|macvlan|vxlan|geneve|tun))`)

// unpack returns a directory with the release's current cloud kernel in boot/, and with its modules and BusyBox in
// root/. Debian removes superseded packages from its mirrors, so the version cannot be pinned. APT verifies the
// signatures. Each version is downloaded once, into the tool cache.
func (r release) unpack(t *testing.T) string {
	apt, err := r.newAPT(t, mirror(t))
	if err != nil {
		t.Logf("trying Debian's archive: %v", err)
		apt, err = r.newAPT(t, archive)
	}
	must(t, err)
	image := regexp.MustCompile(`linux-image-` + regexp.QuoteMeta(r.linux) + `\.\S+`).
		FindString(apt("apt-cache", "depends", "linux-image-cloud-amd64"))
	if image == "" {
		t.Fatalf("Debian %s has no cloud kernel of the series %s", r.suite, r.linux)
	}
	cache, err := tools.Dir()
	must(t, err)
	dir := filepath.Join(cache, image)
	if _, err := os.Stat(dir); err == nil {
		return dir
	}

	must(t, os.MkdirAll(cache, 0o755))
	work, err := os.MkdirTemp(cache, "new-")
	must(t, err)
	defer os.RemoveAll(work)
	downloads := strings.TrimSpace(apt("pwd"))
	apt("apt-get", "download", image, "busybox-static")
	for _, deb := range glob(t, downloads, "*.deb") {
		run(t, "", "dpkg-deb", "--extract", deb, filepath.Join(work, "files"))
	}
	root, version := filepath.Join(work, "root"), strings.TrimPrefix(image, "linux-image-")
	for _, file := range strings.Fields(run(t, filepath.Join(work, "files"), "find", ".", "-type", "f")) {
		// Since Debian 13, /bin and /lib are below /usr.
		from, name := filepath.Join(work, "files", file), strings.TrimPrefix(file[1:], "/usr")
		switch {
		case strings.HasPrefix(name, "/boot/vmlinuz"):
			copyFile(t, from, filepath.Join(work, "boot", "vmlinuz"))
		case name == "/bin/busybox", strings.Contains(name, version+"/modules."), neededModules.MatchString(name):
			copyFile(t, from, filepath.Join(root, name))
		}
	}
	run(t, "", "depmod", "--basedir", root, version)
	must(t, os.RemoveAll(filepath.Join(work, "files")))
	must(t, os.Rename(work, dir))
	return dir
}

// newAPT returns a function that runs a command in a temporary directory, with an APT configuration that has only
// the release as its source. The machine's package state is not touched.
func (r release) newAPT(t *testing.T, url string) (func(name string, args ...string) string, error) {
	dir := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(dir, "lists", "partial"), 0o755))
	for name, text := range map[string]string{
		"status": "",
		"sources.list": fmt.Sprintf("deb [arch=amd64 signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] %s %s main\n",
			url, r.suite),
		"apt.conf": strings.ReplaceAll(`Dir::State "DIR"; Dir::State::status "DIR/status"; Dir::Cache "DIR";
			Dir::Etc::SourceList "DIR/sources.list"; Dir::Etc::SourceParts "-";
			APT::Architecture "amd64"; Acquire::Languages "none"; Acquire::Retries "3";`+"\n", "DIR", dir),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	config := "APT_CONFIG=" + filepath.Join(dir, "apt.conf")
	update := exec.CommandContext(t.Context(), "env", config, "apt-get", "update", "--error-on=any")
	if out, err := update.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("list the packages of Debian %s: %w\n%s", r.suite, err, out)
	}
	return func(name string, args ...string) string {
		t.Helper()
		return run(t, dir, "env", append([]string{config, name}, args...)...)
	}, nil
}

// mirror returns the URL of a Debian mirror.
func mirror(t *testing.T) string {
	if url := os.Getenv(mirrorEnv); url != "" {
		return url
	}
	sources := run(t, "", "apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI) $(COMPONENT)")
	for line := range strings.Lines(sources) {
		if url, ok := strings.CutSuffix(line, "/debian/ main\n"); ok {
			return url + "/debian"
		}
	}
	t.Fatalf("APT has no Debian mirror among its sources; set %s to the URL of one", mirrorEnv)
	return ""
}
