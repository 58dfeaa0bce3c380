package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// MaxWidth is the maximum width of a list in characters. It does not apply to -o wide.
const MaxWidth = 120

const (
	// minCut and minName are the minimum widths of truncated Cut and Name columns.
	minCut  = 8
	minName = 40
)

// Column describes one column of a list with rows of type T.
type Column[T any] struct {
	Head string
	Text func(*T) string
	Kind ColumnKind
	// Whole returns how many leading characters of a cell are never truncated. If it is nil, only Kind applies.
	Whole func(*T) int
	// WholeInPipe keeps the last column from being truncated unless the output is a terminal.
	WholeInPipe bool
}

// ColumnKind determines when a column is shown and how it is truncated.
type ColumnKind int

const (
	// Plain columns are always shown in full.
	Plain     ColumnKind = iota
	Cut                  // truncated at the end, rightmost column first
	Name                 // truncated in the middle, as a last resort
	Wide                 // shown only with -o wide
	Age                  // changes with time, which --watch ignores
	IfAny                // like Cut, but omitted if empty in all rows
	WideIfAny            // like Wide, but omitted if empty in all rows
)

// Columns prints rows of type T under one header.
type Columns[T any] struct {
	// Width replaces [MaxWidth] if it is not 0.
	Width int
	// Optional lists the heads of the columns to omit, in this order, until the rest fits in Width.
	Optional []string

	columns []Column[T]
	widths  []int
	wholes  []int // minimum widths, from Column.Whole
}

// Print prints the header and the rows. Afterwards, [Columns.PrintRow] can append rows with the same layout.
func (c *Columns[T]) Print(out io.Writer, columns []Column[T], rows []T, wide bool) error {
	c.columns, c.widths, c.wholes = nil, nil, nil
	for _, column := range columns {
		if !wide && (column.Kind == Wide || column.Kind == WideIfAny) {
			continue
		}
		width := utf8.RuneCountInString(column.Head)
		isEmpty, whole := true, 0
		for i := range rows {
			text := EscapeControls(column.Text(&rows[i]))
			isEmpty = isEmpty && text == ""
			length := utf8.RuneCountInString(text)
			width = max(width, length)
			if column.Whole != nil {
				whole = max(whole, min(length, column.Whole(&rows[i])+1)) // +1 for the ellipsis
			}
		}
		if isEmpty && (column.Kind == IfAny || column.Kind == WideIfAny) {
			continue
		}
		c.columns, c.widths, c.wholes = append(c.columns, column), append(c.widths, width), append(c.wholes, whole)
	}
	if !wide {
		c.cut()
	}
	if last := len(c.columns) - 1; last >= 0 && c.columns[last].WholeInPipe && c.Width == 0 && TerminalSize(out) == nil {
		c.columns[last].Kind = Plain
	}
	heads := make([]string, len(c.columns))
	for i, column := range c.columns {
		heads[i] = column.Head
	}
	if err := c.printLine(out, heads); err != nil {
		return err
	}
	for i := range rows {
		if err := c.PrintRow(out, &rows[i]); err != nil {
			return err
		}
	}
	return nil
}

// cut narrows columns until they fit.
func (c *Columns[T]) cut() {
	const gap = 2
	excess := -gap - cmp.Or(c.Width, MaxWidth)
	for _, width := range c.widths {
		excess += width + gap
	}
	narrow := func(atLeast int, kinds ...ColumnKind) {
		for i, column := range slices.Backward(c.columns) {
			if excess > 0 && slices.Contains(kinds, column.Kind) {
				by := min(excess, max(0, c.widths[i]-max(atLeast, len(column.Head), c.wholes[i])))
				c.widths[i] -= by
				excess -= by
			}
		}
	}
	narrow(minCut, Cut, IfAny)
	for _, head := range c.Optional {
		i := slices.IndexFunc(c.columns, func(column Column[T]) bool { return column.Head == head })
		if c.Width > 0 && excess > 0 && i >= 0 {
			excess -= c.widths[i] + gap
			c.columns = slices.Delete(c.columns, i, i+1)
			c.widths = slices.Delete(c.widths, i, i+1)
			c.wholes = slices.Delete(c.wholes, i, i+1)
		}
	}
	narrow(minName, Name)
}

// PrintRow prints one row.
func (c *Columns[T]) PrintRow(out io.Writer, row *T) error {
	texts := make([]string, len(c.columns))
	for i, column := range c.columns {
		texts[i] = EscapeControls(column.Text(row))
		runes, width := []rune(texts[i]), c.widths[i]
		switch {
		case len(runes) <= width:
		case column.Kind == Name:
			texts[i] = string(runes[:width/2]) + "…" + string(runes[len(runes)-(width-width/2-1):])
		case column.Kind == Cut || column.Kind == IfAny:
			texts[i] = string(runes[:width-1]) + "…"
		}
	}
	return c.printLine(out, texts)
}

// Fingerprint returns the row's cells without Age columns, for detecting changes.
func (c *Columns[T]) Fingerprint(row *T) string {
	var b strings.Builder
	for _, column := range c.columns {
		if column.Kind != Age {
			b.WriteString(column.Text(row) + "\x00")
		}
	}
	return b.String()
}

func (c *Columns[T]) printLine(out io.Writer, texts []string) error {
	var b strings.Builder
	for i, text := range texts {
		b.WriteString(text)
		if i < len(texts)-1 {
			b.WriteString(strings.Repeat(" ", max(0, c.widths[i]-utf8.RuneCountInString(text))+2))
		}
	}
	_, err := fmt.Fprintln(out, strings.TrimRight(b.String(), " "))
	return err
}
