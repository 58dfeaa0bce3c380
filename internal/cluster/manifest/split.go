package manifest

import (
	"bytes"
	"encoding/json"
	"iter"
	"regexp"
	"strings"

	goyaml "go.yaml.in/yaml/v3"
)

// Document is one YAML or JSON document. Concatenating the markers and texts of all documents yields the input without
// its byte-order marks.
type Document struct {
	Number int // 1-based; an empty document has the number of the next document
	Line   int // 1-based line in the file at which Text starts
	// Marker is the line --- or ... before the document. It is empty if the document follows
	// another one without a marker.
	Marker []byte
	Text   []byte
	JSON   bool // Text is one JSON object or array
}

var (
	// marker matches a line that starts or ends a document (YAML 1.2, section 9.1.2). Such a line cannot occur inside a
	// document, even in a string.
	marker = regexp.MustCompile(`\A(---|\.\.\.)(?:[ \t].*)?\r?\n?\z`)

	// bareMarker matches a marker that has no document content on its line.
	bareMarker = regexp.MustCompile(`^(---|\.\.\.)[ \t]*(#.*)?\r?\n?\z`)

	// empty matches text that has only comments and directives.
	empty = regexp.MustCompile(`\A(?:[ \t]*(?:[#%].*)?\r?(?:\n|\z))*\z`)

	// documentStart matches the start of a document after a byte-order mark.
	documentStart = regexp.MustCompile(`\A(?:---|[{#%]|["']?(?:apiVersion|kind)\b)`)
)

// Empty reports whether the document has no content.
func (d *Document) Empty() bool { return empty.Match(d.Text) }

// Split splits text into YAML and JSON documents, with or without separators. Syntax errors are reported later, by
// [Document.Value].
func Split(text []byte) []*Document {
	s := splitter{line: 1, number: 1}
	for at := 0; ; {
		i := bytes.Index(text[at:], []byte(byteOrderMark))
		if i < 0 {
			s.stream(text)
			return s.documents
		}
		i += at
		at = i + len(byteOrderMark)
		// A byte-order mark starts a document (YAML 1.2, section 9.1.1), even if the previous file was concatenated
		// without its final newline.
		if i == 0 || text[i-1] == '\n' || documentStart.Match(text[at:]) {
			if i > 0 {
				s.stream(text[:i])
			}
			text, at = text[at:], 0
		}
	}
}

// lines yields the offset and the text of each line that starts with one of these bytes.
func lines(text []byte, first string) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		for at := 0; at < len(text); {
			end := len(text)
			if i := bytes.IndexByte(text[at:], '\n'); i >= 0 {
				end = at + i + 1
			}
			if strings.IndexByte(first, text[at]) >= 0 && !yield(at, text[at:end]) {
				return
			}
			at = end
		}
	}
}

type splitter struct {
	documents    []*Document
	line, number int // of the next document
}

// stream splits a text at its markers.
func (s *splitter) stream(text []byte) {
	var before []byte
	begin := 0
	for at, line := range lines(text, "-.") {
		if !marker.Match(line) {
			continue
		}
		s.add(before, text[begin:at])
		if before = line; !bareMarker.Match(line) {
			before = line[:4] // the document starts after "--- "
		}
		begin = at + len(before)
	}
	s.add(before, text[begin:])
}

// add adds the documents of a text without markers.
func (s *splitter) add(before, text []byte) {
	s.line += bytes.Count(before, []byte("\n"))
	for first := true; first || len(text) > 0; first = false {
		if end := jsonEnd(text); end > 0 {
			if len(bytes.TrimSpace(text[end:])) == 0 {
				end = len(text)
			}
			s.document(before, text[:end], true)
			before, text = nil, text[end:]
			continue
		}
		end, at := yamlEnd(text), 0
		for _, next := range append(furtherObjects(text[:end]), end) {
			s.document(before, text[at:next], false)
			before, at = nil, next
		}
		text = text[end:]
	}
}

func (s *splitter) document(before, text []byte, isJSON bool) {
	d := &Document{Number: s.number, Line: s.line, Marker: before, Text: text, JSON: isJSON}
	s.documents = append(s.documents, d)
	s.line += bytes.Count(text, []byte("\n"))
	if !d.Empty() {
		s.number++
	}
}

// jsonEnd returns the offset after the JSON object or array at the start of text, including its newline. It returns 0
// if text does not start with one.
func jsonEnd(text []byte) int {
	if !startsWithBracket(text) {
		return 0
	}
	d := json.NewDecoder(bytes.NewReader(text))
	var v json.RawMessage
	if d.Decode(&v) != nil {
		return 0
	}
	end := int(d.InputOffset())
	switch rest := bytes.TrimLeft(text[end:], " \t\r"); {
	case len(rest) > 0 && rest[0] == '\n':
		return len(text) - len(rest) + 1
	case len(rest) > 0 && strings.IndexByte("{[#", rest[0]) < 0:
		return 0 // a line of YAML can also start like this
	}
	return end
}

// startsWithBracket reports whether a text begins with an opening bracket.
func startsWithBracket(text []byte) bool {
	first := bytes.TrimLeft(text, " \t\r\n")
	return len(first) > 0 && (first[0] == '{' || first[0] == '[')
}

// yamlEnd returns the offset at which leading YAML is followed by a JSON object with a kind.
func yamlEnd(text []byte) int {
	if startsWithBracket(text) {
		return len(text)
	}
	for at := range lines(text, "{") {
		var o struct{ Kind string }
		if n := jsonEnd(text[at:]); n > 0 && json.Unmarshal(text[at:at+n], &o) == nil && o.Kind != "" {
			return at
		}
	}
	return len(text)
}

// typeField matches a line with apiVersion or kind.
var typeField = regexp.MustCompile(`\A["']?(apiVersion|kind)["']?[ \t]*:`)

// furtherObjects returns the start offsets of all objects but the first in text without separators, which YAML parses
// as a single map. Keys are unique within an object, so a repeated apiVersion or kind starts a new object.
func furtherObjects(text []byte) (starts []int) {
	found := map[string]int{}
	for _, line := range lines(text, `ak"'`) {
		if m := typeField.FindSubmatch(line); m != nil {
			found[string(m[1])]++
		}
	}
	var root goyaml.Node
	if found["apiVersion"] < 2 && found["kind"] < 2 || goyaml.Unmarshal(text, &root) != nil ||
		len(root.Content) != 1 || root.Content[0].Kind != goyaml.MappingNode {
		return nil
	}
	starting := lineStarts(text)
	fields, seen, first := root.Content[0].Content, map[string]bool{}, 0
	for i := 0; i < len(fields); i += 2 {
		key := fields[i].Value
		if key != "apiVersion" && key != "kind" || !seen[key] {
			seen[key] = true
			continue
		}
		// kubectl sorts fields alphabetically, so a few precede apiVersion, such as the addressType of an
		// EndpointSlice.
		start := i
		for start-2 > first && fields[start-2].Value <= "apiVersion" && fields[start-2].Value < fields[start].Value {
			start -= 2
		}
		line := fields[start].Line - 1
		if line >= len(starting) || !bytes.Contains(text[starting[line]:min(len(text), starting[line]+len(fields[start].Value)+1)], []byte(fields[start].Value)) {
			return nil // the parser recognizes additional line endings
		}
		for line > 0 && text[starting[line-1]] == '#' { // a comment belongs to what follows
			line--
		}
		starts = append(starts, starting[line])
		clear(seen)
		for first = start; start <= i; start += 2 {
			seen[fields[start].Value] = true
		}
	}
	return starts
}

// lineStarts returns the offset of each line.
func lineStarts(text []byte) []int {
	starts := []int{0}
	for i, c := range text {
		if c == '\n' {
			starts = append(starts, i+1)
		}
	}
	return starts
}
