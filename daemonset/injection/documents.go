package injection

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	goyaml "go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	kjson "k8s.io/apimachinery/pkg/util/json"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
)

// document is one YAML or JSON document in a file.
type document struct {
	*manifest.Document
	file      *File
	source    []byte      // what the YAML parsers read; nil for JSON
	root      goyaml.Node // parsed only if the document has a workload that may be injected
	workloads []*workload
	changed   bool
}

func (d *document) String() string {
	text := fmt.Sprintf("document %d (line %d)", d.Number, d.Line)
	if d.file.Name != "" {
		text = d.file.Name + ": " + text
	}
	return text
}

// documentsOf returns the documents of all files.
func documentsOf(files []File) ([]*document, error) {
	var all []*document
	for i := range files {
		documents, err := files[i].split()
		if err != nil {
			if files[i].Name != "" {
				err = fmt.Errorf("%s: %w", files[i].Name, err)
			}
			return nil, err
		}
		for _, d := range documents {
			all = append(all, &document{Document: d, file: &files[i]})
		}
	}
	return all, nil
}

func (f *File) split() ([]*manifest.Document, error) {
	text, err := manifest.Text(f.Name, f.Data)
	if err != nil {
		return nil, err
	}
	return manifest.Split(text)
}

// join concatenates the documents into one stream and adds separators where kubectl needs them. A stream that contains
// only JSON values needs none.
func join(documents []*document) []byte {
	values := !slices.ContainsFunc(documents, func(d *document) bool {
		return d.file != documents[0].file || len(d.Marker) > 0 || !d.JSON && !d.Empty()
	})
	var out bytes.Buffer
	if first := documents[0]; bytes.HasPrefix(first.file.Data, []byte("\ufeff")) && !first.changed {
		out.WriteString("\ufeff") // preserve the byte order mark
	}
	endLine := func() {
		if text := out.Bytes(); len(text) > 0 && text[len(text)-1] != '\n' {
			out.WriteByte('\n')
		}
	}
	open := false // whether a document has started since the last separator
	for i, d := range documents {
		if i > 0 && d.file != documents[i-1].file {
			endLine()
		}
		out.Write(d.Marker)
		open = open && len(d.Marker) == 0
		if open && !values && !d.Empty() {
			endLine()
			out.WriteString("---\n")
		}
		out.Write(d.Text)
		open = open || !d.Empty()
	}
	return out.Bytes()
}

// templateAction matches a Go template action in place of a YAML key or value.
var templateAction = regexp.MustCompile(`(?m)(?:^ *|[:-] +)(\{\{.*?\}\})`)

// read finds the document's workloads and adds any Namespace objects to namespaces.
func (d *document) read(namespaces map[string]*corev1.Namespace, aliases *manifest.AliasBudget) error {
	if d.Empty() {
		return nil
	}
	text, err := d.Text, error(nil)
	if !d.JSON {
		d.source, err = d.YAML(aliases)
		if err == nil {
			text, err = yaml.YAMLToJSON(d.source)
		}
		if err == nil {
			err = manifest.CheckSingleObject(d.source)
		}
		if err != nil {
			if action := templateAction.FindSubmatch(d.Text); action != nil {
				return fmt.Errorf("failed to parse: %w; if %s is part of a template, render it first, as with helm template",
					d.Locate(err), action[1])
			}
			return fmt.Errorf("failed to parse: %w", d.Locate(err))
		}
	}
	var object any
	if err := kjson.Unmarshal(text, &object); err != nil {
		return fmt.Errorf("failed to parse: %w", err)
	}
	found, err := findWorkloads(object, "", "", nil, namespaces)
	if err != nil {
		return err
	}
	var root *goyaml.Node
	for _, f := range found {
		w := f.workload
		d.workloads = append(d.workloads, w)
		if w.skipped != "" {
			continue
		}
		if root == nil {
			if root, err = d.parse(); err != nil {
				return fmt.Errorf("failed to parse: %w", d.Locate(err))
			}
		}
		if w.object, err = lookup(root, f.path); err == nil {
			w.node, err = lookup(w.object, f.template)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", w, err)
		}
	}
	return nil
}

// documentEnd matches YAML's optional end marker and the comments after it, which the node tree does not keep.
var documentEnd = regexp.MustCompile(`(?ms)^\.\.\.(\s.*)?\z`)

// parse parses the document into an editable node tree.
func (d *document) parse() (*goyaml.Node, error) {
	if d.JSON {
		root, err := parseJSON(d.Text)
		if err != nil {
			return nil, err
		}
		d.root = *root
		return &d.root, nil
	}
	source := documentEnd.ReplaceAll(d.source, nil)
	// After a comment, the parser treats a Windows line ending as an empty line.
	source = bytes.ReplaceAll(source, []byte("\r\n"), []byte("\n"))
	if err := goyaml.Unmarshal(source, &d.root); err != nil {
		return nil, err
	}
	if d.root.Kind != goyaml.DocumentNode || len(d.root.Content) != 1 {
		return nil, errors.New("document contains no object")
	}
	if err := expandAliases(&d.root); err != nil {
		return nil, err
	}
	return d.root.Content[0], nil
}

// write serializes the tree back into the document's text.
func (d *document) write() error {
	if d.JSON {
		space := d.Text[:len(d.Text)-len(bytes.TrimLeft(d.Text, " \t\r\n"))]
		tail := d.Text[len(bytes.TrimRight(d.Text, " \t\r\n")):]
		text, err := writeJSON(&d.root)
		if err != nil {
			return err
		}
		if bytes.Contains(bytes.TrimSpace(d.Text), []byte("\n")) {
			var indented bytes.Buffer
			if err := json.Indent(&indented, text, "", indentOf(d.Text)); err != nil {
				return err
			}
			text = indented.Bytes()
		}
		d.Text = bytes.Join([][]byte{space, text, tail}, nil)
		return nil
	}
	text, err := writeYAML(&d.root)
	if err != nil {
		return err
	}
	d.Text = append(text, documentEnd.Find(d.Text)...)
	return nil
}

// indentOf returns the indentation of the first member of a JSON object.
func indentOf(text []byte) string {
	_, rest, _ := bytes.Cut(bytes.TrimSpace(text), []byte("\n"))
	return string(rest[:len(rest)-len(bytes.TrimLeft(rest, " \t"))])
}

// located is a workload with its path in the document and the path of its pod template in the workload. Paths consist
// of map keys and list indexes.
type located struct {
	*workload
	path, template []any
}

// templates maps group/kind to the path of the pod template.
var templates = map[string][]any{
	"/Pod":                   {},
	"/PodTemplate":           {"template"},
	"/ReplicationController": {"spec", "template"},
	"apps/Deployment":        {"spec", "template"},
	"apps/StatefulSet":       {"spec", "template"},
	"apps/DaemonSet":         {"spec", "template"},
	"apps/ReplicaSet":        {"spec", "template"},
	"argoproj.io/Rollout":    {"spec", "template"},
	"batch/Job":              {"spec", "template"},
	"batch/CronJob":          {"spec", "jobTemplate", "spec", "template"},
}

// findWorkloads returns the workloads in a JSON value, which is a single object or a list. List items without a kind
// inherit it from the list's kind.
func findWorkloads(v any, apiVersion, kind string, path []any, namespaces map[string]*corev1.Namespace) ([]located, error) {
	object, ok := v.(map[string]any)
	if !ok {
		return nil, nil // not a Kubernetes object
	}
	if s, ok := object["apiVersion"].(string); ok {
		apiVersion = s
	}
	if s, ok := object["kind"].(string); ok {
		kind = s
	}
	if list, ok := object["items"].([]any); ok && strings.HasSuffix(kind, "List") {
		var all []located
		for i, item := range list {
			found, err := findWorkloads(item, apiVersion, strings.TrimSuffix(kind, "List"), append(path[:len(path):len(path)], "items", i), namespaces)
			if err != nil {
				return nil, err
			}
			all = append(all, found...)
		}
		return all, nil
	}
	if apiVersion == "v1" && kind == "Namespace" {
		var ns corev1.Namespace
		err := checkMetadata(object)
		if err == nil {
			err = decode(object, &ns)
		}
		if err != nil {
			return nil, fmt.Errorf("invalid Namespace: %w", err)
		}
		namespaces[ns.Name] = &ns
	}
	isRoute := groupOf(apiVersion) == gatewayGroup && (kind == "HTTPRoute" || kind == "GRPCRoute")
	if isRoute || apiVersion == "v1" && (kind == "Namespace" || kind == "Service") {
		return onlyIfIgnored(kind, object), nil
	}
	group, invalid := groupOf(apiVersion), checkType(apiVersion, kind, object)
	templatePath, known := templates[group+"/"+kind]
	if !known && !hasPods(object) && invalid == nil {
		return nil, nil
	}
	if !known {
		if meant := suggestKind(group, kind); meant != "" {
			return nil, fmt.Errorf("unknown kind %q; did you mean %s?", kind, meant)
		}
	}
	w := newWorkload(kind, object)
	if w.invalid = invalid; known && invalid == nil {
		w.invalid = checkContainers(kind, object, templatePath)
	}
	switch {
	case kind == "":
		w.skipped = "no kind specified"
		return []located{{workload: w}}, nil
	case !known:
		w.skipped = fmt.Sprintf("unsupported kind %s; add the %s label to its pod template to inject its pods at admission",
			strings.TrimSpace(apiVersion+" "+kind), Label)
		return []located{{workload: w}}, nil
	}
	var template any = object
	for _, key := range templatePath {
		inner, _ := template.(map[string]any)
		template = inner[key.(string)]
	}
	if _, ok := template.(map[string]any); !ok { // a partial object, such as a patch
		w.skipped = "no pod template"
		return []located{{workload: w}}, nil
	}
	err := errors.Join(checkMetadata(object), checkMetadata(template))
	if err == nil {
		err = decode(template, &w.template)
	}
	if err == nil {
		w.ignored, err = checkSettings(kind, object, &w.template)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", w, err)
	}
	return []located{{w, path, templatePath}}, nil
}

func newWorkload(kind string, object map[string]any) *workload {
	w := &workload{kind: cmp.Or(kind, "object")}
	w.metadata, _ = object["metadata"].(map[string]any)
	w.namespace, _ = w.metadata["namespace"].(string)
	w.name, _ = w.metadata["name"].(string)
	if w.name == "" {
		w.name, _ = w.metadata["generateName"].(string)
	}
	return w
}

// hasPods reports whether an object contains a pod or a pod template: a spec with containers.
func hasPods(v any) bool {
	switch v := v.(type) {
	case map[string]any:
		if spec, ok := v["spec"].(map[string]any); ok {
			if containers, ok := spec["containers"].([]any); ok && len(containers) > 0 {
				return true
			}
		}
		return slices.ContainsFunc(slices.Collect(maps.Values(v)), hasPods)
	case []any:
		return slices.ContainsFunc(v, hasPods)
	}
	return false
}

// decode converts a JSON value like the API server does, with case-sensitive field names.
func decode(v, into any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return explainType(kjson.Unmarshal(text, into))
}
