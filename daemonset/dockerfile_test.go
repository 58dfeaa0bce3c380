//go:build integration

package daemonset_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// To avoid using a registry, the test builds the Dockerfile with buildah, from a local builder image that contains a
// shell, make and this machine's Go toolchain.
func TestDockerfileMakesTheImageOfMakeImage(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, for the mounts of buildah")
	}
	files, _, _ := builtImage(t, "022", "image", "bin/fingerpost-image.tar", "IMAGE=fingerpost:test", "VERSION=v0.0.0-test", "ARCHS=host")
	_, want, layer := parts(t, files, "fingerpost:test")
	wantRoot := t.TempDir()
	wantFiles := extract(t, layer, wantRoot)

	source, work := sources(t), t.TempDir()
	run := func(name string, args ...string) string {
		t.Helper()
		cmd := exec.Command(name, args...)
		cmd.Dir = source
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s%s", cmd, err, out, stderr.String())
		}
		return strings.TrimSpace(string(out))
	}
	buildah := func(args ...string) string {
		t.Helper()
		return run("buildah", append([]string{"--storage-driver", "vfs", "--root", filepath.Join(work, "root"), "--runroot", filepath.Join(work, "run")}, args...)...)
	}
	archive := filepath.Join(work, "builder.tar")
	image := []string{"-o", archive, "-name", "builder:base", "-libs", "-dir", "/tmp"}
	for _, program := range []string{"/bin/sh", "/usr/bin/make", "/usr/bin/touch", "/usr/bin/chmod", "/usr/bin/mkdir", "/usr/bin/cp"} {
		image = append(image, program+"="+program)
	}
	run("make", "bin/image")
	run("bin/image", image...)
	run("go", "mod", "download") // the build uses this machine's module cache, and no proxy
	container := buildah("from", "docker-archive:"+archive)
	buildah("config", "--env", "PATH=/usr/local/go/bin:/usr/bin:/bin", "--env", "HOME=/home", "--env", "GOPROXY=off", container)
	buildah("commit", "--rm", container, "builder:go")
	buildah("build", "--isolation", "chroot", "--timestamp", "0", "--build-arg", "BUILDER=localhost/builder:go", "--build-arg", "VERSION=v0.0.0-test",
		"--volume", run("go", "env", "GOROOT")+":/usr/local/go:ro", "--volume", run("go", "env", "GOMODCACHE")+":/home/go/pkg/mod",
		"--volume", run("go", "env", "GOCACHE")+":/home/.cache/go-build", "--tag", "fingerpost:docker", ".")
	buildah("push", "fingerpost:docker", "oci:"+filepath.Join(work, "image"))

	read := func(d descriptor) []byte {
		text, err := os.ReadFile(filepath.Join(work, "image", "blobs", strings.Replace(d.Digest, ":", "/", 1)))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	text, err := os.ReadFile(filepath.Join(work, "image", "index.json"))
	if err != nil {
		t.Fatal(err)
	}
	var index struct{ Manifests []descriptor }
	decode(t, text, &index)
	var manifest struct {
		Config descriptor
		Layers []descriptor
	}
	decode(t, read(index.Manifests[0]), &manifest)
	var got imageConfig
	decode(t, read(manifest.Config), &got)
	delete(got.Config.Labels, "io.buildah.version")
	if got.Created = want.Created; !reflect.DeepEqual(got, want) {
		a, _ := json.Marshal(got)
		b, _ := json.Marshal(want)
		t.Errorf("the configuration is\n%s\nwant\n%s", a, b)
	}
	if len(manifest.Layers) != 1 {
		t.Fatalf("%d layers", len(manifest.Layers))
	}
	root := t.TempDir()
	list := extract(t, read(manifest.Layers[0]), root)
	if !slices.EqualFunc(list, wantFiles, func(a, b tar.Header) bool {
		return a.Name == b.Name && a.Size == b.Size && a.Mode&0o7777 == b.Mode && a.ModTime.Equal(b.ModTime)
	}) {
		t.Errorf("the layer has %+v, want %+v", list, wantFiles)
	}
	if programOf(t, read(manifest.Layers[0])) != programOf(t, layer) {
		t.Error("the binaries differ")
	}
}

// fakeCompiler wraps go. Cross-compiling takes minutes, so it writes the platform's name in place of each released
// binary, and an empty object in place of the SBOM.
const fakeCompiler = `#!/bin/sh
case "$*" in
build*./cmd/fingerpost | build*./examples/shop) text=$("$REAL_GO" env GOOS)/$("$REAL_GO" env GOARCH) flag=-o ;;
tool*cyclonedx-gomod*) text={} flag=-output ;;
*) exec "$REAL_GO" "$@" ;;
esac
until [ "$1" = $flag ]; do shift; done
mkdir -p "$(dirname "$2")" && printf %s "$text" >"$2" && chmod +x "$2"
`

// runWithFakeCompiler runs a shell script in a directory.
func runWithFakeCompiler(t *testing.T, dir, script string) (string, error) {
	t.Helper()
	bin := t.TempDir()
	compiler, err := exec.LookPath("go")
	if err == nil {
		err = os.WriteFile(filepath.Join(bin, "go"), []byte(fakeCompiler), 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(slices.DeleteFunc(os.Environ(), regexp.MustCompile(`^(MAKE|MFLAGS|GIT_)`).MatchString),
		"REAL_GO="+compiler, "PATH="+bin+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func unpackedFile(t *testing.T, path string) map[string][]byte {
	t.Helper()
	content, err := os.ReadFile(path)
	var archive io.Reader = bytes.NewReader(content)
	if err == nil && strings.HasSuffix(path, ".gz") {
		archive, err = gzip.NewReader(archive)
	}
	if err != nil {
		t.Fatal(err)
	}
	return unpacked(t, archive)
}

func TestArchitecturesOfMakeImage(t *testing.T) {
	dir := sources(t)
	build := func(variables string) map[string][]byte {
		t.Helper()
		if out, err := runWithFakeCompiler(t, dir, variables+" make -s image IMAGE=some:v1"); err != nil {
			t.Fatalf("%s make image: %v\n%s", variables, err, out)
		}
		return unpackedFile(t, filepath.Join(dir, "bin/fingerpost-image.tar"))
	}
	checkMultiArchImage(t, build(""), "fingerpost", "LICENSE", "THIRD_PARTY_NOTICES")
	t.Run("PushedByAnOrdinaryUser", func(t *testing.T) { checkPush(t, filepath.Join(dir, "bin/fingerpost-image.tar")) })
	// The image builder must still run on this machine.
	foreign := map[string]string{"amd64": "arm64", "arm64": "amd64"}[runtime.GOARCH]
	for variables, arch := range map[string]string{"GOARCH=" + foreign: foreign, "GOOS=darwin ARCHS=host": runtime.GOARCH} {
		_, config, layer := parts(t, build(variables), "some:v1")
		if got := programOf(t, layer); config.Architecture != arch || got != "linux/"+arch {
			t.Errorf("%s: the image is for %s and its binary for %s, want %s", variables, config.Architecture, got, arch)
		}
	}
	if out, err := runWithFakeCompiler(t, dir, "make -s image ARCHS=x86_64"); err == nil || !strings.Contains(out, "invalid architecture x86_64") {
		t.Errorf("ARCHS=x86_64: %v\n%s", err, out)
	}
}

// programOf returns the content of a layer's binary.
func programOf(t *testing.T, layer []byte) string {
	t.Helper()
	root := t.TempDir()
	extract(t, layer, root)
	text, err := os.ReadFile(filepath.Join(root, "fingerpost"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// checkMultiArchImage checks that an archive has images for amd64 and arm64, with the binaries of fakeCompiler and the
// named files in /licenses.
func checkMultiArchImage(t *testing.T, files map[string][]byte, program string, licenses ...string) {
	t.Helper()
	archs := []string{"amd64", "arm64"}
	type platform struct{ OS, Architecture string }
	var index struct {
		Manifests []struct {
			descriptor
			Platform platform
		}
	}
	decode(t, files["index.json"], &index)
	decode(t, blob(t, files, index.Manifests[0].descriptor), &index)
	if len(index.Manifests) != len(archs) {
		t.Fatalf("%d images", len(index.Manifests))
	}
	for i, arch := range archs {
		var manifest struct {
			Config descriptor
			Layers []descriptor
		}
		var config imageConfig
		decode(t, blob(t, files, index.Manifests[i].descriptor), &manifest)
		decode(t, blob(t, files, manifest.Config), &config)
		if p := (platform{"linux", arch}); index.Manifests[i].Platform != p || config.Architecture != arch {
			t.Errorf("image %d is for %v and %s, want %v", i, index.Manifests[i].Platform, config.Architecture, p)
		}
		root := t.TempDir()
		extract(t, blob(t, files, manifest.Layers[0]), root)
		if got, err := os.ReadFile(filepath.Join(root, program)); string(got) != "linux/"+arch {
			t.Errorf("the image for %s has a binary for %q: %v", arch, got, err)
		}
		for _, name := range licenses {
			if text, err := os.ReadFile(filepath.Join(root, "licenses", name)); len(text) == 0 {
				t.Errorf("the image for %s has no %s: %v", arch, name, err)
			}
		}
	}
}
