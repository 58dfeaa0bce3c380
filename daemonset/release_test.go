//go:build integration

package daemonset_test

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	releaseImage      = "registry.example:5000/fingerpost"
	releaseRepository = "https://git.example/some/fork"
	releaseVariables  = " VERSION=v1.2.3 IMAGE=" + releaseImage + " REPOSITORY=" + releaseRepository
)

var releasePlatforms = []string{"darwin/amd64", "darwin/arm64", "linux/amd64", "linux/arm64", "windows/amd64"}

func TestReleaseFiles(t *testing.T) {
	harness.Tool(t, "helm")
	checkout := sources(t)
	mustRunScript(t, checkout, `printf '## v1.2.3\n\nA change.\n' >CHANGELOG.md; git init -q; git add .
		git -c user.name=test -c user.email=test@example.com -c commit.gpgSign=false -c gc.auto=0 commit -qm Start
		make -s release`+releaseVariables+`; cd bin/release; grep 'A change' notes.md
		for file in *; do [ $file = SHA256SUMS ] || grep " $file$" SHA256SUMS | sha256sum -c; done`)
	dir := filepath.Join(checkout, "bin/release")
	t.Run("HasABinaryAndNoticesForEachPlatform", func(t *testing.T) { checkArchives(t, dir) })
	t.Run("HasAKrewManifestThatMatchesItsArchives", func(t *testing.T) { checkKrewManifest(t, dir) })
	t.Run("WorksOutsideTheCheckout", func(t *testing.T) { checkBundle(t, dir) })
	t.Run("IsSignedBeforeItIsAnnounced", func(t *testing.T) { checkPublish(t, checkout) })
}

func mustRunScript(t *testing.T, dir, script string) string {
	t.Helper()
	out, err := runWithFakeCompiler(t, dir, script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

func checkArchives(t *testing.T, dir string) {
	prefix := filepath.Join(dir, "fingerpost-v1.2.3-")
	checkMultiArchImage(t, unpackedFile(t, prefix+"image.tar"), "fingerpost", "LICENSE", "THIRD_PARTY_NOTICES")
	for _, platform := range releasePlatforms {
		files := unpackedFile(t, prefix+strings.Replace(platform, "/", "-", 1)+".tar.gz")
		program, plugin := "./fingerpost", "./kubectl-fingerpost"
		isWindows := strings.HasPrefix(platform, "windows")
		if isWindows {
			program, plugin = plugin+".exe", plugin+".exe"
		}
		if _, ok := files[plugin]; !ok || string(files[program]) != platform || len(files["./LICENSE"]) == 0 {
			t.Errorf("%s: the archive has %v, and a binary for %q", platform, slices.Sorted(maps.Keys(files)), files[program])
		}
		for name, want := range map[string]bool{
			"Go go1.":                              true,
			"google.golang.org/grpc v":             true,
			"@dagrejs/dagre":                       true,
			"github.com/inconshreveable/mousetrap": isWindows,
			"go.uber.org/goleak":                   false, // only tests link it
			": ../":                                false, // a path of this machine
		} {
			if got := strings.Contains(string(files["./THIRD_PARTY_NOTICES"]), name); got != want {
				t.Errorf("%s: the notices mention %q: %v, want %v", platform, name, got, want)
			}
		}
	}
}

func checkKrewManifest(t *testing.T, dir string) {
	var manifest struct {
		Spec struct {
			Platforms []struct {
				Selector         struct{ MatchLabels struct{ OS, Arch string } }
				URI, SHA256, Bin string
			}
		}
	}
	text, err := os.ReadFile(filepath.Join(dir, "fingerpost.yaml"))
	if err == nil {
		err = yaml.Unmarshal(text, &manifest)
	}
	if err != nil {
		t.Fatal(err)
	}
	var platforms []string
	for _, p := range manifest.Spec.Platforms {
		platform := p.Selector.MatchLabels.OS + "/" + p.Selector.MatchLabels.Arch
		platforms = append(platforms, platform)
		file := filepath.Join(dir, strings.TrimPrefix(p.URI, releaseRepository+"/releases/download/v1.2.3/"))
		if archive, err := os.ReadFile(file); err != nil || fmt.Sprintf("%x", sha256.Sum256(archive)) != p.SHA256 {
			t.Fatalf("%s does not have the checksum %s: %v", p.URI, p.SHA256, err)
		}
		files := unpackedFile(t, file)
		got, want := slices.Sorted(maps.Keys(files)), []string{"./", "./LICENSE", "./THIRD_PARTY_NOTICES", "./" + p.Bin}
		if !slices.Equal(got, want) || string(files["./"+p.Bin]) != platform {
			t.Errorf("%s: the archive has %v, and a binary for %q; want %v", platform, got, files["./"+p.Bin], want)
		}
	}
	if !slices.Equal(platforms, releasePlatforms) {
		t.Errorf("the platforms are %v, want %v", platforms, releasePlatforms)
	}
}

// checkBundle runs the commands of the release notes, and checks what the tutorial then uses.
func checkBundle(t *testing.T, release string) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(release)); err != nil {
		t.Fatal(err)
	}
	mustRunScript(t, dir, "eval \"$(awk '/^```/ { n++; next } n == 1' notes.md)\""+`
		ls -L bin/kubectl-fingerpost $(grep -oE ' (bin/[a-z-]*\.tar|examples/[a-z/-]*\.yaml)' docs/getting-started.md)
		cmp bin/fingerpost-image.tar ../fingerpost-v1.2.3-image.tar
		grep 'newTag: v1.2.3' daemonset/overlays/kind/kustomization.yaml`)
	sample := unpackedFile(t, filepath.Join(dir, "fingerpost-v1.2.3/bin/shop-image.tar"))
	checkMultiArchImage(t, sample, "shop", "LICENSE", "THIRD_PARTY_NOTICES")
	for _, chart := range []string{"fingerpost-1.2.3.tgz", "fingerpost-v1.2.3/daemonset/chart"} {
		for _, platform := range []string{"kind", "gke"} {
			out, err := helm(t, "template", "fingerpost", filepath.Join(dir, chart), "--set", "platform="+platform)
			if err != nil || !strings.Contains(out, "image: "+releaseImage+":v1.2.3\n") {
				t.Errorf("%s does not use the released image on %s: %v", chart, platform, err)
			}
		}
	}
}

// checkPublish runs make publish with clients that only print their arguments.
func checkPublish(t *testing.T, checkout string) {
	const publish = `export FINGERPOST_TOOLS="$PWD/bin/stubs" PATH="$PWD/bin/stubs:$PATH"
		for stub in bin/stubs/skopeo bin/stubs/cosign bin/stubs/gh "$(go run ./tools/bring -path helm)"; do
			mkdir -p "${stub%/*}"; printf '#!/bin/sh\necho "${0##*/} $*"' >"$stub"; chmod +x "$stub"
		done
		make -s publish CHARTS=registry.example/charts` + releaseVariables
	want := []string{
		"skopeo copy --all --preserve-digests oci-archive:fingerpost-v1.2.3-image.tar docker://" + releaseImage + ":v1.2.3",
		"cosign sign --yes " + releaseImage + "@sha256:",
		"helm push fingerpost-1.2.3.tgz oci://registry.example/charts",
		"cosign sign --yes registry.example/charts/fingerpost@sha256:",
		"cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS",
		"gh release create v1.2.3 --repo " + releaseRepository + " --verify-tag --prerelease=false",
	}
	out := mustRunScript(t, checkout, publish)
	if !slices.EqualFunc(slices.Collect(strings.Lines(out)), want, strings.HasPrefix) {
		t.Errorf("make publish ran:\n%swant:\n%s", out, strings.Join(want, "\n"))
	}
	for variable, want := range map[string]string{
		"VERSION=v1.2.4":               "publish: CHANGELOG.md has no section v1.2.4",
		"IMAGE=registry.example/other": "publish: the chart does not use the image",
	} {
		if out, err := runWithFakeCompiler(t, checkout, publish+" "+variable); err == nil || !strings.HasPrefix(out, want) {
			t.Errorf("%s: %v: %s", variable, err, out)
		}
	}
}

func TestReleaseRejectsInvalidVariables(t *testing.T) {
	for variables, want := range map[string]string{
		"VERSION=":                     "set VERSION=v1.2.3",
		"VERSION=1.2.3":                "VERSION is 1.2.3",
		"VERSION=v1.2":                 "VERSION is v1.2",
		"VERSION=v1.2.3 IMAGE=some:v1": "omit the tag",
	} {
		cmd := exec.Command("../tools/release/build.sh")
		// GIT_DIR hides this commit's tag, which would be the default version.
		cmd.Env = slices.Concat(os.Environ(), strings.Fields(variables), []string{"GIT_DIR=" + t.TempDir()})
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v: %s", variables, err, out)
		}
	}
}

func TestReleaseNotesComeFromTheChangelog(t *testing.T) {
	for changelog, want := range map[string]string{
		"## Unreleased\na\n## v1.2.30\nb\n## v1.2.3\n### Added\nc\n## v1.2.2\nd": "### Added\nc\n",

		"## Unreleased\na\n## v1.2.2\nb": "a\n",
		"## Unreleased\n\n## v1.2.2\nb":  "", // an error

		"## v1.2.3\n[a](a.md#b) [c](#c)":    "[a](URL/blob/v1.2.3/a.md#b) [c](URL/blob/v1.2.3/CHANGELOG.md#c)\n",
		"## v1.2.3\n[a](https://a.example)": "[a](https://a.example)\n",
	} {
		cmd := exec.Command("../tools/release/changes.sh", "v1.2.3", "URL")
		cmd.Stdin = strings.NewReader(changelog)
		if out, err := cmd.Output(); string(out) != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", changelog, out, err, want)
		}
	}
}
