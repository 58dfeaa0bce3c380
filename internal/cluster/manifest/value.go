package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"sigs.k8s.io/yaml"
)

// slashComment matches a document that starts with a comment in the style of JavaScript, which is a string in YAML.
var slashComment = regexp.MustCompile(`\A(?:[ \t]*(?:#.*)?\r?\n)*[ \t]*/[/*]`)

// YAML returns the text to pass to a YAML parser, after it has added the document's aliases to the budget. Pass errors
// to [Document.Locate].
func (d *Document) YAML(aliases *AliasBudget) ([]byte, error) {
	if m := slashComment.FindIndex(d.Text); m != nil {
		return nil, fmt.Errorf("line %d: found a comment that neither JSON nor YAML allows: remove it, or start it with #",
			lineAt(d.Text, m[1]))
	}
	text := d.Text
	// kubectl adds a missing final newline, which then belongs to a block scalar on the last line.
	if !bytes.HasSuffix(text, []byte("\n")) {
		text = append(slices.Clip(text), '\n')
	}
	return text, aliases.spend(text)
}

// Value returns the document as JSON, or nil if it is empty. Errors contain the line number in the file.
func (d *Document) Value(aliases *AliasBudget) (json.RawMessage, error) {
	switch {
	case d.JSON:
		return bytes.TrimSpace(d.Text), nil
	case d.Empty():
		return nil, nil
	}
	text, err := d.YAML(aliases)
	if err != nil {
		return nil, d.Locate(err)
	}
	value, err := toJSONStrict(text)
	if err != nil {
		if jsonErr := d.checkJSON(); likeJSON.Match(d.Text) && jsonErr != nil {
			return nil, jsonErr
		}
		return nil, d.Locate(err)
	}
	if value = bytes.TrimSpace(value); string(value) == "null" {
		return nil, nil
	}
	return value, nil
}

// likeJSON matches text that was probably meant to be JSON.
var likeJSON = regexp.MustCompile(`\A\s*\{\s*("|\z)`)

// toJSONStrict converts one object without duplicate keys. yaml.YAMLToJSONStrict would reject a field that overrides a
// merged field.
func toJSONStrict(text []byte) ([]byte, error) {
	value, err := yaml.YAMLToJSON(text)
	if err != nil {
		return nil, err
	}
	root, err := parseSingleObject(text)
	if err != nil {
		return nil, err
	}
	return value, checkKeys(root)
}

func (d *Document) checkJSON() error {
	var v json.RawMessage
	dec := json.NewDecoder(bytes.NewReader(d.Text))
	err := dec.Decode(&v)
	if err == nil {
		return nil
	}
	offset := int64(len(d.Text)) // the text is truncated
	var syntax *json.SyntaxError
	if errors.As(err, &syntax) {
		offset = syntax.Offset
	}
	return fmt.Errorf("line %d: %s", d.Line+lineAt(d.Text, int(offset))-1, OneLine(err))
}

// unlocatedErrors lists the syntax errors for which the YAML parser reports no line, or the wrong line.
var unlocatedErrors = []struct {
	is      *regexp.Regexp
	message string
}{
	{regexp.MustCompile(`\x1b\[`), "found terminal color codes: save the output without colors"},
	{regexp.MustCompile(`[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x{84}\x{86}-\x{9f}]`), "found a control character"},
	{regexp.MustCompile(`\S\x{feff}`), "found a byte-order mark within a line: end each file with a newline and --- before joining files"},
	{regexp.MustCompile(`(?ms)^\w+:.*?^\{`), "found JSON after YAML: separate documents with ---"},
	{regexp.MustCompile(`(?m)^\t+[\w-]`), "found a tab in the indentation: YAML allows only spaces"},
	{regexp.MustCompile("(?m)^```"), "found a Markdown code fence: remove the line"},
	{regexp.MustCompile(`(?m)^[ -]*(["']?[\w./-]+["']?:)?[\x{a0}\x{2007}\x{202f}\x{3000}]`), "found a non-breaking space, as in text copied from a web page: replace it with a space"},
}

var lineNumber = regexp.MustCompile(`\bline (\d+)`)

// Locate converts a YAML parser error to a single line, with line numbers relative to the file instead of the document.
func (d *Document) Locate(err error) error {
	text := OneLine(err)
	last := lineAt(d.Text, len(bytes.TrimRight(d.Text, "\r\n")))
	first := 0 // first line that the error mentions
	text = lineNumber.ReplaceAllStringFunc(text, func(s string) string {
		n, err := strconv.Atoi(strings.TrimPrefix(s, "line "))
		if err != nil {
			return s
		}
		if strings.Contains(text, "did not find expected") { // these errors have 0-based lines
			n++
		}
		n = min(n, last)
		first = cmp.Or(first, n)
		return fmt.Sprintf("line %d", d.Line+n-1)
	})
	for _, r := range unlocatedErrors {
		if m := r.is.FindIndex(d.Text); m != nil {
			if n := lineAt(d.Text, m[1]); n <= cmp.Or(first, last) {
				return fmt.Errorf("line %d: %s", d.Line+n-1, r.message)
			}
		}
	}
	if first == 0 {
		text = fmt.Sprintf("line %d: %s", d.Line, text)
	}
	return errors.New(text)
}

// OneLine returns the text of an error without line breaks, and without the prefixes of parsers.
func OneLine(err error) string {
	text := strings.Join(strings.Fields(err.Error()), " ")
	for _, prefix := range []string{"error converting YAML to JSON: ", "error unmarshaling JSON: ", "yaml: ", "unmarshal errors: ", "json: "} {
		text = strings.TrimPrefix(text, prefix)
	}
	return text
}
