// Package cli contains helpers shared by the fingerpost commands: cluster flags, environment variables, usage
// errors and output formatting.
package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf8"
)

// Table prints aligned rows. It escapes control characters, because cells contain untrusted text from clients and pods,
// which must not control the terminal or forge a row.
type Table struct{ w *tabwriter.Writer }

// NewTable returns a table that never truncates cells. Lists use [Columns] instead.
func NewTable(out io.Writer) *Table {
	return &Table{tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)}
}

// Row adds a row, formatting each cell with [fmt.Sprint].
func (t *Table) Row(cells ...any) {
	texts := make([]string, len(cells))
	for i, c := range cells {
		texts[i] = EscapeControls(fmt.Sprint(c))
	}
	fmt.Fprintln(t.w, strings.Join(texts, "\t"))
}

// Flush writes the buffered rows.
func (t *Table) Flush() error { return t.w.Flush() }

// EscapeControls replaces non-printable characters with Go escape sequences.
func EscapeControls(s string) string {
	var b strings.Builder
	for _, r := range s {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			q := strconv.QuoteRune(r)
			b.WriteString(q[1 : len(q)-1])
		}
	}
	return b.String()
}

// OneLine formats an error as one line with control characters escaped, since errors may quote untrusted text.
func OneLine(err error) string {
	return EscapeControls(strings.Join(strings.FieldsFunc(err.Error(), func(r rune) bool { return r == '\n' || r == '\r' }), " "))
}

// Alternatives formats two or more values as "a, b or c".
func Alternatives(values []string) string {
	last := len(values) - 1
	return strings.Join(values[:last], ", ") + " or " + values[last]
}

// Wrap breaks text at spaces into lines of at most width characters; longer words are not split. It returns at least
// one line.
func Wrap(text string, width int) []string { return wrapWords(strings.Fields(text), width) }

func wrapWords(words []string, width int) []string {
	lines := []string{""}
	for _, word := range words {
		last := &lines[len(lines)-1]
		switch {
		case *last == "":
			*last = word
		case utf8.RuneCountInString(*last)+1+utf8.RuneCountInString(word) <= width:
			*last += " " + word
		default:
			lines = append(lines, word)
		}
	}
	return lines
}
