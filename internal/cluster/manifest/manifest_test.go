package manifest_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"

	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
)

// list is what kubectl get -o yaml prints of one pod.
func list(pod string) string {
	return fmt.Sprintf(`apiVersion: v1
items:
- apiVersion: v1
  kind: Pod
  metadata:
    annotations:
      note: |
        Grüße, 世界
        ---
    name: %s
    namespace: shop
    uid: %[1]s
kind: List
metadata:
  resourceVersion: ""
`, pod)
}

// pod is what kubectl get -o json prints of one pod.
func pod(name, version, ip string) string {
	return fmt.Sprintf(`{
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": %q, "namespace": "shop", "uid": %q, "resourceVersion": %q},
    "status": {"podIP": %q}
}
`, name, name, version, ip)
}

func encoded(t *testing.T, text string, e encoding.Encoding) string {
	t.Helper()
	out, err := e.NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func gzipped(t *testing.T, members ...string) string {
	t.Helper()
	var out bytes.Buffer
	for _, m := range members {
		w := gzip.NewWriter(&out)
		if _, err := w.Write([]byte(m)); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return out.String()
}

// read returns the objects of files as "Kind name".
func read(t *testing.T, files ...string) []string {
	t.Helper()
	var s manifest.Snapshot
	for i, f := range files {
		if err := s.Add(fmt.Sprint("file ", i+1), []byte(f)); err != nil {
			t.Fatalf("%v, of\n%.400q", err, f)
		}
	}
	found := []string{}
	for _, o := range s.Objects() {
		found = append(found, o.Kind+" "+o.Name)
	}
	return found
}

func TestFilesOfEveryFormatAreRead(t *testing.T) {
	const bom = "\ufeff"
	windows := unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	big := unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)
	a, b := list("a"), list("b")
	crlf := func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") }
	for name, text := range map[string]string{
		"a marker between":                 a + "---\n" + b,
		"no marker between":                a + b,
		"no marker, a comment":             a + "# the second list\n" + b,
		"an end marker between":            a + "...\n" + b,
		"Windows line ends":                crlf(a + b),
		"Mac line ends":                    strings.ReplaceAll(a+"---\n"+b, "\n", "\r"),
		"line ends doubled by Windows":     strings.ReplaceAll(a+b, "\n", "\r\r\n"),
		"a byte-order mark":                bom + a + b,
		"joined, the second with a mark":   a + bom + b,
		"joined, the mark before a marker": bom + a + bom + "---\n" + b,
		"joined without a last line end":   strings.TrimSuffix(a, "\n") + bom + b,
		"gzip":                             gzipped(t, a+b),
		"gzip of several members":          gzipped(t, a, b),
		"PowerShell's >":                   encoded(t, bom+crlf(a+b), windows),
		"PowerShell's >> to UTF-8":         a + encoded(t, crlf(b), windows),
		"copy /b of two from PowerShell":   encoded(t, bom+crlf(a), windows) + encoded(t, bom+crlf(b), windows),
		"copy /b of UTF-8 and UTF-16":      a + encoded(t, bom+b, windows),
		"cat of UTF-16 and UTF-8":          encoded(t, bom+a, windows) + b,
		"cat of UTF-16 and marked UTF-8":   encoded(t, bom+a, windows) + bom + b,
		"cat of big-endian UTF-16 and not": encoded(t, bom+a, big) + b,
		"big-endian UTF-16":                encoded(t, bom+a+b, big),
		"UTF-16 without a mark":            encoded(t, a+b, windows),
		"big-endian without a mark":        encoded(t, a+b, big),
		"UTF-32":                           encoded(t, bom+a+b, utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM)),
		"big-endian UTF-32":                encoded(t, bom+a+b, utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM)),
		"UTF-16 in gzip":                   gzipped(t, encoded(t, bom+a+b, windows)),
		"JSON":                             pod("a", "1", "") + pod("b", "2", ""),
		"JSON on one line each":            strings.ReplaceAll(pod("a", "1", ""), "\n", "") + "\n" + strings.ReplaceAll(pod("b", "2", ""), "\n", ""),
		"JSON, then YAML":                  pod("a", "1", "") + b,
		"YAML, then JSON":                  a + pod("b", "2", ""),
		"JSON with markers":                "---\n" + pod("a", "1", "") + "---\n" + pod("b", "2", ""),
		"kubectl get -o kyaml":             "---\n{\n  apiVersion: \"v1\",\n  items: [{\n    kind: \"Pod\",\n    metadata: {name: \"a\"},\n  }, {\n    kind: \"Pod\",\n    metadata: {name: \"b\"},\n  }],\n  kind: \"List\",\n}\n",
		"jq .items":                        "[" + pod("a", "1", "") + "," + pod("b", "2", "") + "]",
		"the raw answer of the API server": `{"kind":"PodList","apiVersion":"v1","metadata":{},"items":[{"metadata":{"name":"a"}},{"metadata":{"name":"b"}}]}`,
	} {
		t.Run(name, func(t *testing.T) {
			if got := read(t, text); !slices.Equal(got, []string{"Pod a", "Pod b"}) {
				t.Errorf("read %q", got)
			}
		})
	}
}

// Objects that kubectl printed one by one into one file. An EndpointSlice begins
// with addressType.
func TestSingleObjectsWithoutMarkers(t *testing.T) {
	slice := func(name string) string {
		return "addressType: IPv4\napiVersion: discovery.k8s.io/v1\nendpoints: []\nkind: EndpointSlice\nmetadata:\n  name: " + name + "\nports: []\n"
	}
	service := "apiVersion: v1\nkind: Service\nmetadata:\n  name: s\nspec: {}\nstatus: {}\n"
	byHand := "kind: Service\napiVersion: v1\nmetadata: {name: h}\n"
	var s manifest.Snapshot
	if err := s.Add("f", []byte(service+slice("e1")+slice("e2")+byHand+strings.Replace(service, "name: s", "name: t", 1)+slice("e3"))); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, o := range s.Objects() {
		got = append(got, fmt.Sprintf("%s %s %t %d", o.Kind, o.Name, bytes.Contains(o.JSON, []byte("addressType")), o.Line()))
	}
	want := []string{"Service s false 1", "EndpointSlice e1 true 7", "EndpointSlice e2 true 14", "Service h false 21", "Service t false 24", "EndpointSlice e3 true 30"}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestLastWatchEventOfAnObjectCounts(t *testing.T) {
	event := func(kind, object string) string {
		return fmt.Sprintf(`{"type":%q,"object":%s}`, kind, strings.ReplaceAll(object, "\n", "")) + "\n"
	}
	yamlEvent := func(kind, name, version string) string {
		return fmt.Sprintf("---\nobject:\n  apiVersion: v1\n  kind: Pod\n  metadata:\n    name: %s\n    namespace: shop\n    resourceVersion: %q\n    uid: %[1]s\ntype: %[3]s\n", name, version, kind)
	}
	bookmark := event("BOOKMARK", `{"kind":"Pod","apiVersion":"v1","metadata":{"resourceVersion":"99"}}`)
	for name, c := range map[string]struct {
		files []string
		want  []string
	}{
		"JSON": {[]string{event("ADDED", pod("a", "1", "x")) + event("ADDED", pod("b", "2", "")) + event("MODIFIED", pod("a", "3", "y")) + bookmark + event("DELETED", pod("b", "4", ""))}, []string{"a y"}},
		"YAML": {[]string{yamlEvent("ADDED", "a", "1") + yamlEvent("ADDED", "b", "2") + yamlEvent("DELETED", "a", "3")}, []string{"b "}},
		"a name is used again": {[]string{event("ADDED", pod("a", "1", "x")) + event("DELETED", pod("a", "2", "x")) +
			event("ADDED", strings.Replace(pod("a", "3", "z"), `"uid": "a"`, `"uid": "other"`, 1))}, []string{"a z"}},
		"behind a list":                   {[]string{`{"kind":"List","apiVersion":"v1","items":[` + pod("a", "1", "x") + "," + pod("b", "2", "") + "]}\n" + event("MODIFIED", pod("a", "3", "y")) + event("DELETED", pod("b", "4", ""))}, []string{"a y"}},
		"in a file before the older list": {[]string{event("DELETED", pod("b", "4", "")) + event("MODIFIED", pod("a", "3", "y")), pod("a", "1", "x") + pod("b", "2", "")}, []string{"a y"}},
		"plain states of a watch":         {[]string{pod("a", "1", "x") + pod("a", "2", "y")}, []string{"a y"}},
		"a watch that ended":              {[]string{event("ADDED", pod("a", "1", "x")) + event("ERROR", `{"kind":"Status","apiVersion":"v1","code":410}`)}, []string{"a x"}},
	} {
		t.Run(name, func(t *testing.T) {
			var s manifest.Snapshot
			for _, f := range c.files {
				if err := s.Add("f", []byte(f)); err != nil {
					t.Fatal(err)
				}
			}
			var got []string
			for _, o := range s.Objects() {
				_, ip, _ := strings.Cut(string(o.JSON), `"podIP": "`)
				ip, _, _ = strings.Cut(ip, `"`)
				got = append(got, o.Name+" "+ip)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// dump is what kubectl cluster-info dump prints, in both formats.
func TestClusterInfoDump(t *testing.T) {
	logs := func(pod, text string) string {
		return fmt.Sprintf("==== START logs for container app of pod shop/%s ====\n%s==== END logs for container app of pod shop/%[1]s ====\n", pod, text)
	}
	odd := "---\n{\"kind\": \"Pod\"}\napiVersion: v1\n\xff\xfe\x00 \x1b[31m caf\xe9\n{\nlast line without end"
	items := func(kind, items string) string {
		return fmt.Sprintf("{\n    \"kind\": %q,\n    \"apiVersion\": \"v1\",\n    \"items\": [%s]\n}\n", kind, items)
	}
	inJSON := items("NodeList", `{"metadata": {"name": "n1"}}`) + items("PodList", `{"metadata": {"name": "a"}}`) + logs("a", odd) + logs("b", "") +
		items("EventList", "") + items("PodList", `{"metadata": {"name": "b"}}`) + logs("c", odd)
	inYAML := "apiVersion: v1\nitems:\n- metadata:\n    name: n1\nkind: NodeList\nmetadata: {}\n---\napiVersion: v1\nitems:\n- metadata:\n    name: a\nkind: PodList\n" +
		logs("a", odd) + logs("b", "") + "---\napiVersion: v1\nitems:\n- metadata:\n    name: b\nkind: PodList\n"
	for name, text := range map[string]string{
		"JSON": inJSON, "YAML": inYAML,
		"from PowerShell": encoded(t, "\ufeff"+strings.ReplaceAll(strings.ToValidUTF8(strings.ReplaceAll(inJSON, "\x00", ""), "?"), "\n", "\r\n"), unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)),
	} {
		if got := read(t, text); !slices.Equal(got, []string{"Node n1", "Pod a", "Pod b"}) {
			t.Errorf("%s: read %q", name, got)
		}
	}
	var s manifest.Snapshot
	err := s.Add("f", []byte(strings.TrimSuffix(inJSON, "of pod shop/c ====\n")))
	if err == nil || !strings.Contains(err.Error(), "the log of container app of pod shop/c has no end marker: the file is truncated") {
		t.Errorf("cut off within a log: %v", err)
	}
}

func TestErrorsNameTheLineAndTheCause(t *testing.T) {
	latin := encoded(t, "kind: Pod\nmetadata:\n  name: café\n", charmap.Windows1252)
	windows := unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	whole := gzipped(t, strings.Repeat(list("a"), 9))
	for name, c := range map[string]struct{ text, want string }{
		"legacy code page":           {latin, "line 3: byte 0xe9 is not valid UTF-8; the file probably uses a legacy code page such as Windows-1252: save it as UTF-8"},
		"gzip, cut off":              {whole[:len(whole)-9], "the gzip file is truncated"},
		"gzip, damaged":              {whole[:20] + "xxxxxxxx" + whole[28:], "the gzip file is corrupt"},
		"UTF-16, cut off":            {"\xff\xfe" + encoded(t, "kind: Pod", windows)[:17], "the file is truncated"},
		"a program":                  {"\x7fELF\x02\x01\x01" + strings.Repeat("\x00", 30), "not a text file"},
		"zip":                        {"PK\x03\x04xxxx", "zip archives are not supported: extract the file first"},
		"a tar archive in gzip":      {gzipped(t, "pods.yaml"+strings.Repeat("\x00", 248)+"ustar  "), "tar archives are not supported: extract the file first"},
		"a web page":                 {"\n<!DOCTYPE html>\n<html>", "found an HTML page"},
		"colours":                    {"kind: Pod\n\x1b[36mmetadata\x1b[0m: {}\n", "line 2: found terminal color codes: save the output without colors"},
		"a control character":        {"kind: Pod\nmetadata: {name: \"\x02\"}\n", "line 2: found a control character"},
		"Markdown":                   {"```yaml\nkind: Pod\n```\n", "line 1: found a Markdown code fence: remove the line"},
		"a no-break space":           {"kind: Pod\nmetadata:\n  name:\u00a0a\n  uid: a\n", "line 3: found a non-breaking space"},
		"no object":                  {"of today\n{\"kind\": \"Pod\"}\n", `line 1: document 1: not a Kubernetes object: "of today"`},
		"comment in JSON":            {"// of today\n{\"kind\": \"Pod\"}\n", "line 1: found a comment that neither JSON nor YAML allows"},
		"a field twice":              {"kind: Pod\nmetadata: {name: a}\nmetadata: {name: b}\n", `line 3: key "metadata" already set in map`},
		"a second list, with damage": {list("a") + list("b") + "  - x\n", "line 3"},
		"an item":                    {list("a") + "---\n" + "kind: List\nitems:\n- kind: Pod\n- metadata:\n    name: x\n", "line 20: document 2, item 2: kind is missing"},
		"an item in JSON":            {"{\"kind\": \"List\", \"items\": [\n{\"kind\": \"Pod\"},\n{\"metadata\": {}}]}", "line 3: document 1, item 2: kind is missing"},
		"an unknown event":           {"\n\ntype: GONE\nobject: {}\n", "line 3: document 1: unknown watch event type GONE"},
		"behind the end":             {"---\n{a: b}\nkind: Pod\n", "line 2: unexpected content after the value that starts here: separate documents with ---"},
		"nothing":                    {"# x\n---\n", "is empty"},
	} {
		t.Run(name, func(t *testing.T) {
			var s manifest.Snapshot
			err := s.Add("f", []byte(c.text))
			if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("got %v, want one line with %q", err, c.want)
			}
		})
	}
}

// What is UTF-8 already comes out byte for byte, and its documents are the text.
func TestTextIsKept(t *testing.T) {
	paths, err := filepath.Glob("../../../daemonset/injection/testdata/*/*")
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	texts := []string{"", "\n", "---", "a: b\r\n---\r\nc: d", "--- {a: b}\n--- # x\n...\n", `{"a":1} {"b":2}` + "\n\n", "{a: b}: c\n", list("a") + list("b"), "kind: x\u2028kind: y\nkind: z\n"}
	for _, p := range paths {
		text, err := os.ReadFile(p)
		if err != nil {
			t.Fatal(err)
		}
		texts = append(texts, string(text))
	}
	for _, text := range texts {
		got, err := manifest.Text([]byte(text))
		if err != nil || string(got) != text {
			t.Errorf("%q comes out as %q, %v", text, got, err)
		}
		checkDocuments(t, got)
	}
}

// checkDocuments checks what holds of the documents of any text.
func checkDocuments(t *testing.T, text []byte) {
	t.Helper()
	var all []byte
	for _, d := range manifest.Split(text) {
		all = append(all, d.Marker...)
		if line := 1 + bytes.Count(all, []byte("\n")); d.Line != line {
			t.Errorf("document %d of %q is said to begin at line %d, not %d", d.Number, text, d.Line, line)
		}
		all = append(all, d.Text...)
	}
	if !bytes.Contains(text, []byte("\ufeff")) && !bytes.Equal(all, text) {
		t.Errorf("%q was taken apart as %q", text, all)
	}
}

func FuzzSnapshot(f *testing.F) {
	for _, seed := range []string{
		list("a") + list("b"), "\ufeff" + pod("a", "1", "") + list("b"), "\xff\xfea\x00:\x00", "a\x00", "\x00\x00", "{}\n{", "---\n{a: b}\n...\n[1]", "kind: a\rkind: b\r\r\n",
		"==== START logs for container a of pod b/c ====\n==== END logs for container a of pod b/c ====", `{"type":"ADDED","object":{"type":"ADDED","object":{}}}`, "kind: List\nitems: [[[[[[]]]]]]",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		text, err := manifest.Text(bytes.Clone(data))
		if err == nil {
			checkDocuments(t, text)
		}
		var s manifest.Snapshot
		if err := s.Add("f", data); err != nil && strings.ContainsAny(err.Error(), "\n\r") {
			t.Errorf("error of several lines: %q", err)
		}
		for _, o := range s.Objects() {
			o.Line()
		}
	})
}
