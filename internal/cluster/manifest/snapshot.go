// Package manifest reads Kubernetes objects from files written by kubectl, editors or PowerShell.
//
//	bytes ─Text─▶ UTF-8 text ─Split─▶ documents ─Snapshot─▶ objects
//
// [Text] decompresses and decodes. [Split] finds the documents. [Snapshot] extracts objects from lists and watch
// events. Errors are single lines with the line number and the cause.
package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	goyaml "go.yaml.in/yaml/v3"
	kjson "k8s.io/apimachinery/pkg/util/json"
)

// maxDepth is the maximum nesting depth of lists.
const maxDepth = 4

// ErrEmpty is returned for a file without any document.
var ErrEmpty = errors.New("file is empty")

// Object is one Kubernetes object of a file.
type Object struct {
	File             string
	APIVersion, Kind string
	Namespace, Name  string
	UID              string
	JSON             json.RawMessage

	version uint64 // metadata.resourceVersion, 0 if it has none
	event   string // ADDED, MODIFIED or DELETED if the object comes from a watch event

	// An object in a list or a watch event has a parent, and its index in the list or -1. A top-level object has a
	// document.
	document *Document
	parent   *Object
	index    int
}

// Group returns the API group, "" for the core group.
func (o *Object) Group() string {
	group, _, found := strings.Cut(o.APIVersion, "/")
	if !found {
		return ""
	}
	return group
}

// WasStored reports whether the object was read from an API server, which has validated it.
func (o *Object) WasStored() bool { return o.version > 0 }

// Place returns the object's position in its file, such as "document 2, item 3".
func (o *Object) Place() string {
	switch {
	case o.parent == nil:
		return fmt.Sprintf("document %d", o.document.Number)
	case o.index < 0:
		return o.parent.Place()
	}
	return fmt.Sprintf("%s, item %d", o.parent.Place(), o.index+1)
}

// Line returns the 1-based line at which the object starts. It parses the document again, so use it only for errors.
func (o *Object) Line() int {
	root := o
	for root.parent != nil {
		root = root.parent
	}
	var tree goyaml.Node
	line := root.document.Line
	if goyaml.Unmarshal(root.document.Text, &tree) == nil && len(tree.Content) == 1 {
		if n := o.findNode(tree.Content[0]); n != nil {
			line += n.Line - 1
		}
	}
	return line
}

// findNode returns the node of the object in the tree of its document, or nil.
func (o *Object) findNode(root *goyaml.Node) *goyaml.Node {
	if o.parent == nil {
		return root
	}
	n := o.parent.findNode(root)
	if n != nil && n.Kind == goyaml.MappingNode {
		key := "items"
		if o.index < 0 {
			key = "object"
		}
		var value *goyaml.Node
		for i := 0; i < len(n.Content); i += 2 {
			if n.Content[i].Value == key {
				value = n.Content[i+1]
			}
		}
		n = value
	}
	switch {
	case n == nil || o.index < 0:
		return n
	case n.Kind != goyaml.SequenceNode || o.index >= len(n.Content):
		return nil
	}
	return n.Content[o.index]
}

// Snapshot merges the objects of several files into one cluster state. It flattens lists. If an object occurs more than
// once, the last watch event or the highest metadata.resourceVersion wins. The zero value is ready to use.
type Snapshot struct {
	objects []*Object
	last    map[identity]int // index of the last object of that name
	aliases AliasBudget
}

type identity struct{ group, kind, namespace, name string }

// Add adds the objects of a file. Errors contain the line and the cause, but not the file name. Add returns [ErrEmpty]
// if the file has no document.
func (s *Snapshot) Add(file string, data []byte) error {
	text, err := Text(file, data)
	if err != nil {
		return err
	}
	documents, err := Split(text)
	if err != nil {
		return err
	}
	any := false
	for _, d := range documents {
		value, err := d.Value(&s.aliases)
		if err != nil {
			return err
		}
		if value == nil {
			continue
		}
		any = true
		o := &Object{File: file, JSON: value, document: d}
		if err := s.add(o, 0); err != nil {
			return err
		}
	}
	if !any {
		return ErrEmpty
	}
	return nil
}

// Objects returns all objects that are not deleted, in the order of the files.
func (s *Snapshot) Objects() []*Object {
	var all []*Object
	for _, o := range s.objects {
		if o.event != "DELETED" {
			all = append(all, o)
		}
	}
	return all
}

// Errorf returns an error prefixed with the object's line and position.
func (o *Object) Errorf(format string, args ...any) error {
	return fmt.Errorf("line %d: %s: %w", o.Line(), o.Place(), fmt.Errorf(format, args...))
}

// fields has the fields that identify the type of an object.
type fields struct {
	APIVersion string             `json:"apiVersion"`
	Kind       string             `json:"kind"`
	Metadata   json.RawMessage    `json:"metadata"`
	Items      *[]json.RawMessage `json:"items"`

	// A watch event has these fields, and no kind.
	Type   any             `json:"type"`
	Object json.RawMessage `json:"object"`
}

// add adds an object, or the items of a list. Items of a typed list may omit their kind.
func (s *Snapshot) add(o *Object, depth int) error {
	var f fields
	switch {
	case depth > maxDepth:
		return o.parent.Errorf("lists are nested more than %d levels deep", maxDepth)
	case bytes.HasPrefix(o.JSON, []byte("[")): // the output of jq .items
		f.Kind, f.Items = "List", &[]json.RawMessage{}
		if err := json.Unmarshal(o.JSON, f.Items); err != nil {
			return o.Errorf("%s", OneLine(err))
		}
	case !bytes.HasPrefix(o.JSON, []byte("{")):
		return o.Errorf("not a Kubernetes object: %.60s", o.JSON)
	default:
		if err := kjson.Unmarshal(o.JSON, &f); err != nil {
			return o.Errorf("not a Kubernetes object: %s", OneLine(err))
		}
	}
	if f.Kind == "" && f.Object != nil && f.Type != nil {
		return s.addEvent(o, f, depth)
	}
	if f.Kind != "" {
		o.Kind = f.Kind
	}
	if f.APIVersion != "" {
		o.APIVersion = f.APIVersion
	}
	element, isList := strings.CutSuffix(o.Kind, "List")
	isList = isList && o.Group() == ""
	switch {
	case f.Items == nil && isList: // the file may not be complete yet
		return o.Errorf("%s has no items field; an empty list needs `items: []`", o.Kind)
	case f.Items == nil && o.Kind == "":
		return o.Errorf("kind is missing")
	case f.Items == nil:
		s.put(o, f.Metadata)
		return nil
	case o.Kind == "" && o.APIVersion != "" && len(*f.Items) > 0:
		// kubectl writes the kind after the items.
		return o.Errorf("list has items but no kind; the file may be truncated")
	}
	for i, value := range *f.Items {
		item := &Object{File: o.File, JSON: value, parent: o, index: i, event: o.event}
		if element != "" && element != o.Kind {
			item.APIVersion, item.Kind = o.APIVersion, element
		}
		if err := s.add(item, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// addEvent adds the object of a watch event, as written by kubectl get --output-watch-events.
func (s *Snapshot) addEvent(o *Object, f fields, depth int) error {
	switch f.Type {
	case "BOOKMARK", "ERROR": // these events contain no object
		return nil
	case "ADDED", "MODIFIED", "DELETED":
		return s.add(&Object{File: o.File, JSON: f.Object, parent: o, index: -1, event: f.Type.(string)}, depth+1)
	}
	return o.Errorf("unknown watch event type %v", f.Type)
}

// put adds an object, or replaces an earlier version of it.
func (s *Snapshot) put(o *Object, metadata json.RawMessage) {
	var m struct{ Namespace, Name, UID, ResourceVersion string }
	if metadata != nil && json.Unmarshal(metadata, &m) == nil {
		o.Namespace, o.Name, o.UID = m.Namespace, m.Name, m.UID
		o.version, _ = strconv.ParseUint(m.ResourceVersion, 10, 64)
	}
	key := identity{o.Group(), o.Kind, o.Namespace, o.Name}
	if i, ok := s.last[key]; ok && o.Name != "" && o.isStateOf(s.objects[i]) {
		if o.version == 0 || o.version >= s.objects[i].version {
			s.objects[i] = o
		}
		return
	}
	if s.last == nil {
		s.last = map[identity]int{}
	}
	s.last[key] = len(s.objects)
	s.objects = append(s.objects, o)
}

// isStateOf reports whether two objects with the same name are versions of one object. Two handwritten objects with the
// same name are duplicates, not versions.
func (o *Object) isStateOf(earlier *Object) bool {
	return o.event != "" || earlier.event != "" ||
		o.UID == earlier.UID && (o.version > 0 && earlier.version > 0 || bytes.Equal(o.JSON, earlier.JSON))
}
