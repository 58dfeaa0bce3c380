package kube_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"
)

// podList is the output of kubectl get pods -o yaml for one pod that serves.
func podList(name, ip string) string {
	return fmt.Sprintf(`apiVersion: v1
items:
- apiVersion: v1
  kind: Pod
  metadata:
    name: %s
    namespace: prod
    uid: u%[1]s
  status:
    conditions:
    - status: "True"
      type: Ready
    phase: Running
    podIP: %s
kind: List
metadata:
  resourceVersion: ""
`, name, ip)
}

func packed(t *testing.T, text string) string {
	t.Helper()
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err := w.Write([]byte(text))
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// makeFiles writes files and their directories under root.
func makeFiles(t *testing.T, root string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		write(t, path, text)
	}
}

func link(t *testing.T, target, path string) {
	t.Helper()
	if err := os.Symlink(target, path); err != nil {
		t.Fatal(err)
	}
}

// load returns the pods that a file source reads first.
func load(t *testing.T, path string) []string {
	t.Helper()
	x := newFile(path)
	run(t, x.src)
	waitSynced(t, x.src)
	return served(x.dir)
}

func TestPodsAreReadFromEveryFileFormat(t *testing.T) {
	a, b := podList("a", "192.0.2.1"), podList("b", "192.0.2.2")
	windows, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(a + "---\n" + b)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"gzip.yaml.gz":         packed(t, a+"---\n"+b),
		"byte-order-mark.yaml": a + "\ufeff---\n" + b,
		"utf-16.yaml":          windows,
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), name)
			write(t, path, text)
			if got := load(t, path); !slices.Equal(got, []string{"prod/a=192.0.2.1 serving", "prod/b=192.0.2.2 serving"}) {
				t.Errorf("served %q", got)
			}
		})
	}
}

// The directory holds the output of kubectl cluster-info dump --output-directory, plus files that editors and file
// systems leave behind.
func TestFoldersWithinAFolderAreRead(t *testing.T) {
	root := filepath.Join(t.TempDir(), "dump")
	makeFiles(t, root, map[string]string{
		"nodes.json":              `{"kind": "NodeList", "apiVersion": "v1", "items": []}`,
		"prod/pods.yaml":          podList("a", "192.0.2.1"),
		"prod/events.json":        `{"kind": "EventList", "apiVersion": "v1", "items": []}`,
		"prod/a/logs.txt":         "kind: [",
		"kube-system/PODS.YML.gz": packed(t, podList("b", "192.0.2.2")),
		".git/pods.yaml":          "kind: [",
		"prod/._pods.yaml":        "\x00\x05\x16\x07",
		"lost+found/pods.yaml":    "kind: [",
	})
	link(t, "somebody@host.123", filepath.Join(root, "prod", ".#pods.yaml"))
	link(t, "..", filepath.Join(root, "prod", "up"))
	x := newFile(root)
	run(t, x.src)
	waitSynced(t, x.src)
	x.wait(t, "prod/a=192.0.2.1 serving", "prod/b=192.0.2.2 serving")

	makeFiles(t, root, map[string]string{"new/deep/pods.yaml": podList("c", "192.0.2.3")})
	x.wait(t, "prod/a=192.0.2.1 serving", "prod/b=192.0.2.2 serving", "prod/c=192.0.2.3 serving")
	write(t, filepath.Join(root, "new/deep/pods.yaml"), podList("c", "192.0.2.4"))
	x.wait(t, "prod/a=192.0.2.1 serving", "prod/b=192.0.2.2 serving", "prod/c=192.0.2.4 serving")

	// A file that cannot be read is named, and changes nothing.
	write(t, filepath.Join(root, "new/deep/pods.yaml"), podList("c", "192.0.2.5")+"kind: caf\xe9\n")
	eventually(t, func() string {
		if e := x.src.Status().Error; !strings.Contains(e, filepath.Join(root, "new/deep/pods.yaml")+`": line 18: byte 0xe9 is not valid UTF-8`) {
			return "error: " + e
		}
		return ""
	})
	if got := served(x.dir); len(got) != 3 {
		t.Errorf("served %q", got)
	}
	if err := os.RemoveAll(filepath.Join(root, "new")); err != nil {
		t.Fatal(err)
	}
	x.wait(t, "prod/a=192.0.2.1 serving", "prod/b=192.0.2.2 serving")
}

// In a ConfigMap volume, an item with a directory in its path is exposed through a symlink to a directory.
func TestFolderOfAConfigMapVolumeIsFollowed(t *testing.T) {
	root := t.TempDir()
	turn := func(version, ip string) {
		makeFiles(t, root, map[string]string{"..v" + version + "/prod/pods.yaml": podList("a", ip)})
		link(t, "..v"+version, filepath.Join(root, "..data_tmp"))
		if err := os.Rename(filepath.Join(root, "..data_tmp"), filepath.Join(root, "..data")); err != nil {
			t.Fatal(err)
		}
	}
	turn("1", "192.0.2.1")
	link(t, "..data/prod", filepath.Join(root, "prod"))
	x := newFile(root)
	run(t, x.src)
	waitSynced(t, x.src)
	x.wait(t, "prod/a=192.0.2.1 serving")
	turn("2", "192.0.2.2")
	x.wait(t, "prod/a=192.0.2.2 serving")
}

func TestWarningWithoutPodsNamesWhatWasFound(t *testing.T) {
	deployment := "---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a%s}\n"
	for name, c := range map[string]struct{ text, want string }{
		"manifests":            {fmt.Sprintf(deployment, "") + fmt.Sprintf(deployment, "b") + "---\napiVersion: batch/v1\nkind: Job\nmetadata: {name: j}\n", "2 Deployments, 1 Job but no pods: the files look like manifests, not a cluster dump; "},
		"a cluster's":          {fmt.Sprintf(deployment, ", uid: x"), "1 Deployment but no pods; create a dump with kubectl get pods"},
		"an empty list":        {"apiVersion: v1\nitems: []\nkind: List\n", "no pods; create a dump with kubectl get pods"},
		"a pod that is not up": {"kind: Pod\nmetadata: {name: a, uid: a}\n", ""},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "world.yaml")
			write(t, path, c.text)
			x := newFile(path)
			run(t, x.src)
			waitSynced(t, x.src)
			if got := x.src.Status().Warning; !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
				t.Errorf("status warns %q, want %q", got, c.want)
			}
			if got := x.log.get(); c.want == "" && len(got) != 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
				t.Errorf("logged %q", got)
			}
		})
	}
}

// A script writes the file and queries immediately, faster than the file system's timestamp resolution and always with
// the same file size.
func TestRefreshAppliesEarlierWrites(t *testing.T) {
	path := filepath.Join(t.TempDir(), "world.yaml")
	write(t, path, podList("a", "192.0.2.100"))
	x := newFile(path)
	run(t, x.src)
	waitSynced(t, x.src)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range 20 {
		ip := fmt.Sprintf("192.0.2.%d", 101+i)
		write(t, path, podList("a", ip))
		x.src.Refresh(ctx)
		if got := served(x.dir); !slices.Equal(got, []string{"prod/a=" + ip + " serving"}) {
			t.Fatalf("after %s was written: %q", ip, got)
		}
	}
}
