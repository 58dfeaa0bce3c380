package manifest

import (
	"bufio"
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"regexp"

	utilyaml "k8s.io/apimachinery/pkg/util/yaml"
)

// Document is one YAML or JSON document. Concatenating the markers and texts of all documents yields the input.
type Document struct {
	Number int // 1-based; an empty document has the number of the next document
	Line   int // 1-based line in the file at which Text starts
	// Marker is the line --- before the document, if there is one.
	Marker []byte
	Text   []byte
	JSON   bool // Text is one JSON object or array
}

const separator = "---"

// empty matches text that has only comments, directives and end markers.
var empty = regexp.MustCompile(`\A(?:(?:\.\.\.)?[ \t]*(?:[#%].*)?\r?(?:\n|\z))*\z`)

// Empty reports whether the document has no content.
func (d *Document) Empty() bool { return empty.Match(d.Text) }

// Split splits text into documents as kubectl does: at each line ---, and after each JSON value. Syntax errors within
// a document are reported later, by [Document.Value].
func Split(text []byte) ([]*Document, error) {
	source := bytes.NewReader(text)
	buffer := bufio.NewReader(source)
	reader := utilyaml.NewYAMLReader(buffer)
	s := splitter{line: 1, number: 1}
	for begin := 0; begin < len(text); {
		// The reader returns documents with other line endings and without separators, so only its position is used.
		_, err := reader.Read()
		end := len(text) - source.Len() - buffer.Buffered()
		if err != nil {
			return nil, fmt.Errorf("line %d: only a comment can follow the document separator ---: "+
				"move the rest to the next line", lineAt(text, end-1))
		}
		s.addPart(text[begin:end])
		begin = end
	}
	s.flushMarker()
	return s.documents, nil
}

type splitter struct {
	documents []*Document
	// The fields of the next document.
	line, number int
	marker       []byte
}

// addPart adds what the reader has consumed for one document. The first and the last line can be separators.
func (s *splitter) addPart(text []byte) {
	if bytes.HasPrefix(text, []byte(separator)) {
		_, rest, _ := bytes.Cut(text, []byte("\n"))
		s.setMarker(text[:len(text)-len(rest)])
		text = rest
	}
	lastLine := bytes.LastIndexByte(bytes.TrimSuffix(text, []byte("\n")), '\n') + 1
	if !bytes.HasPrefix(text[lastLine:], []byte(separator)) {
		s.addValues(text)
		return
	}
	s.addValues(text[:lastLine])
	s.setMarker(text[lastLine:])
}

// addValues adds the JSON values at the start of text, and the rest as one YAML document.
func (s *splitter) addValues(text []byte) {
	decoder := jsontext.NewDecoder(bytes.NewReader(text))
	begin := 0
	for kind := decoder.PeekKind(); kind == '{' || kind == '['; kind = decoder.PeekKind() {
		if decoder.SkipValue() != nil {
			break
		}
		end := skipBlank(text, int(decoder.InputOffset()))
		s.add(text[begin:end], true)
		begin = end
	}
	if begin < len(text) {
		s.add(text[begin:], false)
	}
}

// skipBlank returns the offset after the blank rest of a line and any blank lines that follow it.
func skipBlank(text []byte, offset int) int {
	rest := bytes.TrimLeft(text[offset:], " \t\r\n")
	if len(rest) == 0 {
		return len(text)
	}
	return offset + bytes.LastIndexByte(text[offset:len(text)-len(rest)], '\n') + 1
}

func (s *splitter) setMarker(line []byte) {
	s.flushMarker()
	s.marker = line
	s.line += bytes.Count(line, []byte("\n"))
}

// flushMarker adds an empty document for a marker that no text follows.
func (s *splitter) flushMarker() {
	if s.marker != nil {
		s.add(nil, false)
	}
}

func (s *splitter) add(text []byte, isJSON bool) {
	d := &Document{Number: s.number, Line: s.line, Marker: s.marker, Text: text, JSON: isJSON}
	s.documents = append(s.documents, d)
	s.marker = nil
	s.line += bytes.Count(text, []byte("\n"))
	if !d.Empty() {
		s.number++
	}
}
