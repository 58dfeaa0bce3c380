package manifest

import (
	"fmt"
	"iter"
	"regexp"
	"strings"

	goyaml "go.yaml.in/yaml/v3"
)

const (
	// MaxAliasBytes limits how much YAML aliases add to all documents of an input.
	MaxAliasBytes = 32 << 20
	// nodeBytes is what each key, value, map and list counts in addition to its text.
	nodeBytes = 8
	// indentBytes is the indentation of one level.
	indentBytes = 2
)

// AliasBudget counts the bytes that aliases expand to. The YAML parsers count only nodes, so a few aliases of a long
// string can exhaust the memory. The zero value is ready to use.
type AliasBudget struct{ used int }

var anchor, alias = regexp.MustCompile(`&[\w-]+`), regexp.MustCompile(`\*[\w-]+`)

// mayHaveAliases saves most documents from being parsed twice.
func mayHaveAliases(text []byte) bool {
	anchors := map[string]bool{}
	for name := range matches(anchor, text) {
		anchors[string(name[1:])] = true
	}
	if len(anchors) == 0 {
		return false
	}
	for name := range matches(alias, text) {
		if anchors[string(name[1:])] {
			return true
		}
	}
	return false
}

// matches is like FindAll, without keeping the results.
func matches(pattern *regexp.Regexp, text []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for m := pattern.FindIndex(text); m != nil && yield(text[m[0]:m[1]]); m = pattern.FindIndex(text) {
			text = text[m[1]:]
		}
	}
}

// spend adds the aliases of a YAML document, without expanding them. Errors have line numbers like a parser's.
func (b *AliasBudget) spend(text []byte) error {
	if !mayHaveAliases(text) {
		return nil
	}
	var root goyaml.Node
	if err := goyaml.Unmarshal(text, &root); err != nil {
		return err
	}
	_, err := b.measure(&root, 0, map[*goyaml.Node]size{})
	return err
}

// size is the size of a node with its aliases expanded. Each line also costs its indentation where it is written.
type size struct{ bytes, lines int }

// measure returns the size of a node at a nesting depth. anchors has the anchors that have ended, so an alias within
// its own anchor counts nothing. The conversion to JSON rejects such an alias.
func (b *AliasBudget) measure(n *goyaml.Node, depth int, anchors map[*goyaml.Node]size) (size, error) {
	if n.Kind == goyaml.AliasNode {
		s := anchors[n.Alias]
		b.used += s.bytes + s.lines*depth*indentBytes
		if b.used > MaxAliasBytes {
			return s, fmt.Errorf("line %d: YAML aliases expand to more than %d MiB: use fewer aliases of &%.60s",
				n.Line, MaxAliasBytes>>20, n.Value)
		}
		return s, nil
	}
	s := size{bytes: nodeBytes, lines: 1}
	for _, text := range [...]string{n.Value, n.Tag, n.HeadComment, n.LineComment, n.FootComment} {
		s.bytes += len(text)
		s.lines += strings.Count(text, "\n")
	}
	for _, child := range n.Content {
		c, err := b.measure(child, depth+1, anchors)
		if err != nil {
			return s, err
		}
		s.bytes += c.bytes + c.lines*indentBytes
		s.lines += c.lines
	}
	if n.Anchor != "" {
		anchors[n] = s
	}
	return s, nil
}
