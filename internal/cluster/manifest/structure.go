package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	goyaml "go.yaml.in/yaml/v3"
)

// CheckSingleObject returns an error if a YAML document has several objects. The conversion to JSON silently keeps
// only one of them. Pass errors to [Document.Locate].
func CheckSingleObject(text []byte) error {
	_, err := parseSingleObject(text)
	return err
}

// parseSingleObject returns the tree of a document that passes [CheckSingleObject].
func parseSingleObject(text []byte) (*goyaml.Node, error) {
	decoder := goyaml.NewDecoder(bytes.NewReader(text))
	var document goyaml.Node
	if err := decoder.Decode(&document); err != nil {
		return nil, err
	}
	root := document.Content[0]
	if err := decoder.Decode(new(goyaml.Node)); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("line %d: unexpected content after the value that starts here: "+
			"check its indentation, or separate documents with ---", root.Line)
	}
	if key := duplicateKey(root); key != nil {
		return nil, fmt.Errorf("line %d: duplicate key %.100q: if another object starts here, separate it with ---",
			key.Line, key.Value)
	}
	return root, nil
}

// checkKeys returns an error if any map in the tree has a duplicate key.
func checkKeys(n *goyaml.Node) error {
	if key := duplicateKey(n); key != nil {
		return fmt.Errorf("line %d: duplicate key %.100q", key.Line, key.Value)
	}
	for _, child := range n.Content {
		if err := checkKeys(child); err != nil {
			return err
		}
	}
	return nil
}

// duplicateKey returns the first key of a map that repeats an earlier key, or nil. A key may override a merged key.
func duplicateKey(n *goyaml.Node) *goyaml.Node {
	if n.Kind != goyaml.MappingNode {
		return nil
	}
	seen := map[string]bool{}
	for i := 0; i < len(n.Content); i += 2 {
		key := n.Content[i]
		if key.Tag == "!!merge" {
			continue
		}
		if seen[key.Value] {
			return key
		}
		seen[key.Value] = true
	}
	return nil
}
