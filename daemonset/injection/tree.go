package injection

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	goyaml "go.yaml.in/yaml/v3"
)

// maxNodes limits the size of a document after alias expansion.
const maxNodes = 1 << 20

// expandAliases replaces aliases and merge keys with copies, so that editing one part of the tree does not affect
// another. It returns an error for duplicate keys.
func expandAliases(root *goyaml.Node) error {
	left := maxNodes
	var walk func(n *goyaml.Node, depth int) (*goyaml.Node, error)
	walk = func(n *goyaml.Node, depth int) (*goyaml.Node, error) {
		if left--; left < 0 || depth > 1000 {
			return nil, errors.New("document is too large after expanding aliases")
		}
		if n.Kind == goyaml.AliasNode {
			return walk(n.Alias, depth+1)
		}
		c := *n
		c.Anchor = ""
		c.Content = nil
		for _, child := range n.Content {
			e, err := walk(child, depth+1)
			if err != nil {
				return nil, err
			}
			if c.Style&goyaml.FlowStyle != 0 && e.Tag == "!!null" {
				e.Value = "null" // the encoder would turn an empty value into an empty string
			}
			c.Content = append(c.Content, e)
		}
		if c.Kind == goyaml.MappingNode {
			return &c, mergeKeys(&c)
		}
		return &c, nil
	}
	expanded, err := walk(root, 0)
	if err == nil {
		*root = *expanded
	}
	return err
}

// mergeKeys expands the merge keys (<<) of a map. The map's own keys take precedence, followed by the merged maps in
// order (YAML 1.1 merge type).
func mergeKeys(m *goyaml.Node) error {
	own := map[string]bool{}
	for i := 0; i < len(m.Content); i += 2 {
		key := m.Content[i]
		if key.Kind != goyaml.ScalarNode {
			return fmt.Errorf("line %d: map key must be a string", key.Line)
		}
		if own[key.Value] {
			return fmt.Errorf("line %d: duplicate key %q", key.Line, key.Value)
		}
		own[key.Value] = true
	}
	var content []*goyaml.Node
	for i := 0; i < len(m.Content); i += 2 {
		key, value := m.Content[i], m.Content[i+1]
		if key.Tag != "!!merge" {
			content = append(content, key, value)
			continue
		}
		from := []*goyaml.Node{value}
		if value.Kind == goyaml.SequenceNode {
			from = value.Content
		}
		for _, f := range from {
			if f.Kind != goyaml.MappingNode {
				return fmt.Errorf("line %d: the value of merge key << must be a map", key.Line)
			}
			for j := 0; j < len(f.Content); j += 2 {
				if k := f.Content[j].Value; !own[k] {
					own[k] = true
					content = append(content, f.Content[j], f.Content[j+1])
				}
			}
		}
	}
	m.Content = content
	return nil
}

// lookup returns the map at a path.
func lookup(n *goyaml.Node, path []any) (*goyaml.Node, error) {
	for _, step := range path {
		var next *goyaml.Node
		switch step := step.(type) {
		case string:
			next = get(n, step)
		case int:
			if n.Kind == goyaml.SequenceNode && step < len(n.Content) {
				next = n.Content[step]
			}
		}
		if next == nil {
			return nil, fmt.Errorf("field %v not found in the parsed document", step)
		}
		n = next
	}
	if n.Kind != goyaml.MappingNode {
		return nil, errors.New("not a map")
	}
	return n, nil
}

// get returns the value of a key, or nil if the map lacks the key.
func get(m *goyaml.Node, key string) *goyaml.Node {
	if m.Kind != goyaml.MappingNode {
		return nil
	}
	for i := 0; i < len(m.Content); i += 2 {
		if m.Content[i].Value == key {
			return m.Content[i+1]
		}
	}
	return nil
}

// set sets the value of a key.
func set(m *goyaml.Node, key string, value *goyaml.Node) {
	if old := get(m, key); old != nil {
		*old = *value
		return
	}
	pair := []*goyaml.Node{nodeOf(key), value}
	pair[0].Style = plainStyle(key)
	// By convention, initContainers precedes containers.
	if key == "initContainers" {
		for i := 0; i < len(m.Content); i += 2 {
			if m.Content[i].Value == "containers" {
				m.Content = slices.Insert(m.Content, i, pair...)
				return
			}
		}
	}
	m.Content = append(m.Content, pair...)
}

// child returns the value of a key. It creates the value if the key is missing or null.
func child(m *goyaml.Node, key string, kind goyaml.Kind, tag string) *goyaml.Node {
	v := get(m, key)
	if v == nil || v.Kind != kind {
		set(m, key, &goyaml.Node{Kind: kind, Tag: tag})
		v = get(m, key)
	}
	if len(v.Content) == 0 {
		v.Style &^= goyaml.FlowStyle // it was {} or []
	}
	return v
}

func mapping(m *goyaml.Node, key string) *goyaml.Node {
	return child(m, key, goyaml.MappingNode, "!!map")
}

func sequence(m *goyaml.Node, key string) *goyaml.Node {
	return child(m, key, goyaml.SequenceNode, "!!seq")
}

// insert inserts an item into a list, at the end if i is negative.
func insert(list *goyaml.Node, i int, item *goyaml.Node) {
	if i < 0 {
		i = len(list.Content)
	}
	list.Content = slices.Insert(list.Content, i, item)
}

func items(m *goyaml.Node, key string) []*goyaml.Node {
	if list := get(m, key); list != nil {
		return list.Content
	}
	return nil
}

// hasCompactLists reports whether the first list in a document starts in the same column as its key instead of being
// indented. Injected nodes have no column and are skipped.
func hasCompactLists(n *goyaml.Node) bool {
	found, yes := false, false
	var walk func(n *goyaml.Node)
	walk = func(n *goyaml.Node) {
		for i, c := range n.Content {
			if found {
				return
			}
			if n.Kind == goyaml.MappingNode && i%2 == 1 && c.Kind == goyaml.SequenceNode && c.Column > 0 && c.Style&goyaml.FlowStyle == 0 {
				found, yes = true, c.Column == n.Content[i-1].Column
			}
			walk(c)
		}
	}
	walk(n)
	return yes || !found
}

// nodeOf converts an API object or a string to a tree.
func nodeOf(v any) *goyaml.Node {
	text, err := json.Marshal(v)
	if err == nil {
		var n *goyaml.Node
		if n, err = parseJSON(text); err == nil {
			return n
		}
	}
	panic(fmt.Sprintf("encode %T: %v", v, err)) // all injected objects can be encoded
}

// parseJSON parses one JSON value into a tree that preserves member order and number formatting.
func parseJSON(text []byte) (*goyaml.Node, error) {
	return decodeNode(jsontext.NewDecoder(bytes.NewReader(text)))
}

func decodeNode(d *jsontext.Decoder) (*goyaml.Node, error) {
	token, err := d.ReadToken()
	if err != nil {
		return nil, err
	}
	n := &goyaml.Node{Kind: goyaml.ScalarNode, Value: token.String()}
	switch token.Kind() {
	case '{':
		return decodeContent(d, &goyaml.Node{Kind: goyaml.MappingNode, Tag: "!!map"}, '}')
	case '[':
		return decodeContent(d, &goyaml.Node{Kind: goyaml.SequenceNode, Tag: "!!seq"}, ']')
	case '"':
		n.Tag = "!!str"
		n.Style = plainStyle(n.Value)
	case '0':
		n.Tag = "!!int"
		if strings.ContainsAny(n.Value, ".eE") {
			n.Tag = "!!float"
		}
	case 't', 'f':
		n.Tag = "!!bool"
	default:
		n.Tag = "!!null"
	}
	return n, nil
}

// decodeContent adds the names and values of an object, or the elements of an array, to n.
func decodeContent(d *jsontext.Decoder, n *goyaml.Node, end jsontext.Kind) (*goyaml.Node, error) {
	for d.PeekKind() != end {
		child, err := decodeNode(d)
		if err != nil {
			return nil, err
		}
		n.Content = append(n.Content, child)
	}
	_, err := d.ReadToken()
	return n, err
}

// plain matches strings that need no quotes even in YAML 1.1, which parses "on" as true and "1e3" as a number.
var plain = regexp.MustCompile(`^[A-Za-z/][A-Za-z0-9_./:-]*[A-Za-z0-9]$`)

func plainStyle(s string) goyaml.Style {
	switch strings.ToLower(s) {
	case "true", "false", "yes", "no", "on", "off", "null", "nan", "inf":
		return goyaml.DoubleQuotedStyle
	}
	switch {
	case plain.MatchString(s):
		return 0
	case strings.Contains(s, `"`):
		return goyaml.SingleQuotedStyle
	}
	return goyaml.DoubleQuotedStyle
}

// writeJSON serializes a tree from [parseJSON] on one line.
func writeJSON(n *goyaml.Node) ([]byte, error) {
	var out bytes.Buffer
	if err := encodeNode(jsontext.NewEncoder(&out, jsontext.EscapeForJS(true)), n); err != nil {
		return nil, err
	}
	return bytes.TrimSpace(out.Bytes()), nil
}

func encodeNode(e *jsontext.Encoder, n *goyaml.Node) error {
	switch {
	case n.Kind == goyaml.MappingNode:
		return encodeContent(e, n, jsontext.BeginObject, jsontext.EndObject)
	case n.Kind == goyaml.SequenceNode:
		return encodeContent(e, n, jsontext.BeginArray, jsontext.EndArray)
	case n.Tag == "!!str":
		return e.WriteToken(jsontext.String(n.Value))
	}
	return e.WriteValue(jsontext.Value(n.Value))
}

func encodeContent(e *jsontext.Encoder, n *goyaml.Node, begin, end jsontext.Token) error {
	if err := e.WriteToken(begin); err != nil {
		return err
	}
	for _, child := range n.Content {
		if err := encodeNode(e, child); err != nil {
			return err
		}
	}
	return e.WriteToken(end)
}
