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

const bom = "\ufeff"

var (
	littleEndian = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	bigEndian    = unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)
)

func crlf(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") }

func TestFilesOfEveryFormatAreRead(t *testing.T) {
	a := list("a")
	b := list("b")
	both := a + "---\n" + b
	for name, text := range map[string]string{
		"a marker between":                 both,
		"markers around":                   "---\n--- # empty\n" + both + "...\n---",
		"a directive":                      "%YAML 1.1\n---\n" + both,
		"Windows line ends":                crlf(both),
		"no final newline":                 strings.TrimSuffix(crlf(both), "\n"),
		"a byte-order mark":                bom + both,
		"joined, the mark before a marker": bom + a + bom + "---\n" + b,
		"joined, the mark after a marker":  a + "---\n" + bom + b,
		"copy /b of two from PowerShell":   encoded(t, bom+crlf(a)+bom+crlf("---\n"+b), littleEndian),
		"JSON":                             pod("a", "1", "") + pod("b", "2", ""),
		"JSON on one line":                 strings.ReplaceAll(pod("a", "1", "")+pod("b", "2", ""), "\n", ""),
		"JSON, then YAML":                  pod("a", "1", "") + b,
		"JSON with markers":                "---\n" + pod("a", "1", "") + "---\n" + pod("b", "2", ""),
		"kubectl get -o kyaml":             "---\n{\n  apiVersion: \"v1\",\n  items: [{\n    kind: \"Pod\",\n    metadata: {name: \"a\"},\n  }, {\n    kind: \"Pod\",\n    metadata: {name: \"b\"},\n  }],\n  kind: \"List\",\n}\n",
		"jq .items":                        "[" + pod("a", "1", "") + "," + pod("b", "2", "") + "]",
		"the raw answer of the API server": `{"kind":"PodList","apiVersion":"v1","metadata":{},"items":[{"metadata":{"name":"a"}},{"metadata":{"name":"b"}}]}`,
		"a field overrides a merged one":   "kind: List\nitems:\n- &a {kind: Pod, metadata: {name: a}}\n- {<<: *a, metadata: {name: b}}\n",
	} {
		t.Run(name, func(t *testing.T) {
			if got := read(t, text); !slices.Equal(got, []string{"Pod a", "Pod b"}) {
				t.Errorf("read %q", got)
			}
		})
	}
}

func TestUTF16GivesTheSameTextAsUTF8(t *testing.T) {
	for _, value := range []string{
		"このさびすはとうぶのあいだていししています", // both bytes of each character are in the range of ASCII
		"บริการนี้หยุดให้บริการชั่วคราวขออภัยในความไม่สะดวก",
		"上不与丐ਅਊ", // 0x0a and 0x0d as one of the bytes
		"🚀👩‍👩‍👧",
		"replaced \ufffd earlier",
		"a" + bom + "b",
	} {
		for _, want := range []string{"note: " + value, crlf("note: |\n  " + value + "\nkind: Pod\n")} {
			for _, order := range []encoding.Encoding{littleEndian, bigEndian} {
				got, err := manifest.Text("f.yaml", []byte(encoded(t, bom+want, order)))
				if err != nil || string(got) != want {
					t.Errorf("%v: got %q, %v, want %q", order, got, err, want)
				}
			}
		}
	}
}

func TestGzipIsChosenByFileName(t *testing.T) {
	text := list("a") + "---\n" + list("b")
	whole := gzipped(t, text)
	for name, data := range map[string]string{
		"plain.yaml.gz":   whole,
		"MEMBERS.YAML.GZ": gzipped(t, text[:50], text[50:]),
		"utf16.yaml.gz":   gzipped(t, encoded(t, bom+text, littleEndian)),
	} {
		if got, err := manifest.Text(name, []byte(data)); err != nil || string(got) != text {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
	for _, c := range []struct{ name, data, want string }{
		{"f.yaml", whole, "the input is gzip-compressed"},
		{"f.yaml.gz", text, "the file is not gzip-compressed"},
		{"f.yaml.gz", whole[:len(whole)-9], "the gzip file is truncated"},
		{"f.yaml.gz", whole[:len(whole)-8] + "xxxx" + whole[len(whole)-4:], "the gzip file is corrupt"},
		{"f.tar.gz", gzipped(t, "pods.yaml"+strings.Repeat("\x00", 248)+"ustar  "), "as in an archive"},
	} {
		if _, err := manifest.Text(c.name, []byte(c.data)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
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

func TestErrorsNameTheLineAndTheCause(t *testing.T) {
	latin := encoded(t, "kind: Pod\nmetadata:\n  name: café\n", charmap.Windows1252)
	a := list("a")
	b := list("b")
	wide := func(text string) string { return encoded(t, bom+text, littleEndian) }
	const logs = "==== START logs for container app of pod shop/a ====\n\xff\x00\n"
	const mixed = "the file starts in UTF-16 and continues in another encoding"
	for name, c := range map[string]struct{ text, want string }{
		"legacy code page":             {latin, "line 3: byte 0xe9 is not valid UTF-8; the file probably uses a legacy code page such as Windows-1252: save it as UTF-8"},
		"UTF-16, cut off":              {wide("a: b\nkind: Pod")[:19], "line 2: invalid UTF-16: the file is truncated"},
		"UTF-16, cut off in an emoji":  {wide("a: 🚀")[:10], "line 1: invalid UTF-16: the file is truncated"},
		"UTF-16 without a mark":        {encoded(t, a, littleEndian), "UTF-16 without a byte-order mark"},
		"big-endian without a mark":    {encoded(t, a, bigEndian), "UTF-16 without a byte-order mark"},
		"UTF-32":                       {encoded(t, a, utf32.UTF32(utf32.LittleEndian, utf32.UseBOM)), "UTF-32 is not supported"},
		"big-endian UTF-32":            {encoded(t, a, utf32.UTF32(utf32.BigEndian, utf32.UseBOM)), "UTF-32 is not supported"},
		"UTF-16 after UTF-8":           {a + wide("---\n"+b), "line 16: found a zero byte, as in an archive, in UTF-16 without a byte-order mark, or in UTF-16 appended to UTF-8"},
		"UTF-8 after UTF-16":           {wide(a+"---\n") + b, mixed},
		"UTF-8 after a UTF-16 comment": {wide(a+"# end") + b, mixed},
		"a UTF-8 line after UTF-16":    {wide(a+"---\n") + "kind: Pod\n", mixed},
		"both byte orders":             {wide(a) + encoded(t, bom+"---\n"+b, bigEndian), mixed},
		"Mac line ends":                {strings.ReplaceAll(a+"---\n"+b, "\n", "\r"), "line 1: found a carriage return without a line feed"},
		"a mark within a line":         {strings.TrimSuffix(a, "\n") + bom + "---\n" + b, "line 15: found a byte-order mark within a line"},
		"a mark between JSON":          {strings.TrimSpace(pod("a", "1", "")) + bom + pod("b", "2", "") + pod("c", "3", ""), "line 6: unexpected content after the value"},
		"no marker between":            {a + b, `line 16: duplicate key "apiVersion": if another object starts here, separate it with ---`},
		"no marker, and a merge key":   {"kind: Pod\n<<: {a: b}\nkind: Service\n", `line 3: duplicate key "kind"`},
		"only an end marker between":   {a + "...\n" + b, "line 1: unexpected content after the value that starts here"},
		"less indentation":             {"  kind: Pod\nmetadata: {name: a}\n", "line 1: unexpected content after the value that starts here"},
		"a value after a marker":       {a + "--- {kind: Pod}\n", "line 16: only a comment can follow the document separator"},
		"JSON, cut off":                {pod("a", "1", "") + pod("b", "2", "")[:40], "line 9: unexpected EOF"},
		"a field twice in JSON":        {"{\"kind\": \"Pod\", \"metadata\": {\n\"name\": \"a\",\n\"name\": \"b\"}}", `line 3: duplicate key "name"`},
		"cluster-info dump":            {a + logs, "line 16: found container logs: run kubectl cluster-info dump with --output-directory"},
		"bzip2":                        {"BZh91AY&SY\x03\xe9\x11", "not a text file: if it is an archive, extract it first"},
		"zip":                          {"PK\x03\x04xxxx", "zip archives are not supported: extract the file first"},
		"a web page":                   {"\n<!DOCTYPE html>\n<html>", "found an HTML page"},
		"colours":                      {"kind: Pod\n\x1b[36mmetadata\x1b[0m: {}\n", "line 2: found terminal color codes: save the output without colors"},
		"a control character":          {"kind: Pod\nmetadata: {name: \"\x02\"}\n", "line 2: found a control character"},
		"Markdown":                     {"```yaml\nkind: Pod\n```\n", "line 1: found a Markdown code fence: remove the line"},
		"a no-break space":             {"kind: Pod\nmetadata:\n  name:\u00a0a\n  uid: a\n", "line 3: found a non-breaking space"},
		"no object":                    {"of today\n", `line 1: document 1: not a Kubernetes object: "of today"`},
		"JSON after YAML":              {a + pod("b", "2", ""), "line 16: found JSON after YAML: separate documents with ---"},
		"comment in JSON":              {"// of today\n{\"kind\": \"Pod\"}\n", "line 1: found a comment that neither JSON nor YAML allows"},
		"a field twice":                {"kind: Pod\nmetadata: {name: a}\nmetadata: {name: b}\n", `line 3: duplicate key "metadata"`},
		"a second list, with damage":   {a + "---\n" + b + "  - x\n", "line 32"},
		"an item":                      {list("a") + "---\n" + "kind: List\nitems:\n- kind: Pod\n- metadata:\n    name: x\n", "line 20: document 2, item 2: kind is missing"},
		"an item in JSON":              {"{\"kind\": \"List\", \"items\": [\n{\"kind\": \"Pod\"},\n{\"metadata\": {}}]}", "line 3: document 1, item 2: kind is missing"},
		"an unknown event":             {"\n\ntype: GONE\nobject: {}\n", "line 3: document 1: unknown watch event type GONE"},
		"behind the end":               {"---\n{a: b}\nkind: Pod\n", "line 2: unexpected content after the value that starts here"},
		"nothing":                      {"# x\n---\n", "is empty"},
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
	texts := []string{"", "\n", "---", "a: b\r\n---\r\nc: d", "---\n---\n--- # x\n...\n---\n---\n", `{"a":1} {"b":2}` + "\n\n", "{a: b}: c\n", list("a") + list("b"), "kind: x\u2028kind: y\nkind: z\n"}
	for _, p := range paths {
		text, err := os.ReadFile(p)
		if err != nil {
			t.Fatal(err)
		}
		texts = append(texts, string(text))
	}
	for _, text := range texts {
		got, err := manifest.Text("f", []byte(text))
		if err != nil || string(got) != text {
			t.Errorf("%q comes out as %q, %v", text, got, err)
		}
		documents, err := manifest.Split(got)
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		checkDocuments(t, got, documents)
	}
}

// checkDocuments checks what holds of the documents of any text.
func checkDocuments(t *testing.T, text []byte, documents []*manifest.Document) {
	t.Helper()
	var all []byte
	for _, d := range documents {
		all = append(all, d.Marker...)
		if line := 1 + bytes.Count(all, []byte("\n")); d.Line != line {
			t.Errorf("document %d of %q is said to begin at line %d, not %d", d.Number, text, d.Line, line)
		}
		all = append(all, d.Text...)
	}
	if !bytes.Equal(all, text) {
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
		text, err := manifest.Text("f", data)
		if err == nil {
			if documents, err := manifest.Split(text); err == nil {
				checkDocuments(t, text, documents)
			}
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
