package cli

import (
	"cmp"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// screenHeight is the number of lines above which a summary abbreviates rows of the same kind.
	screenHeight = 30
	// maxTextLength is the number of characters above which a text, which is then usually a list, loses its middle.
	maxTextLength = 700
	maxLabelWidth = 32
	minWidth      = 60
)

// Summary is the short form of a diagnosis: the verdict, the next step, and the rows that matter. It fits the width of
// the terminal, except for commands, which stay on one line for copying. It shows at least one row of each kind.
type Summary struct {
	Verdict []string // each starts a new line
	Next    string
	Rows    []SummaryRow
}

// SummaryRow is a labeled text in a [Summary].
type SummaryRow struct {
	Label, Text string
	// Kind groups similar rows. The default is Label.
	Kind string
	// IsWarning marks the row, and moves it before the others.
	IsWarning bool
	// IsWhole keeps the middle of a long text, because the text is a cause and not a list.
	IsWhole bool
	// Advice and Commands follow the text on their own lines.
	Advice   string
	Commands []string
}

// Warn adds a warning. next becomes the next step unless there already is one.
func (s *Summary) Warn(label, text, next string) {
	s.Rows = append(s.Rows, SummaryRow{Label: label, Text: text, IsWarning: true})
	s.Next = cmp.Or(s.Next, next)
}

// Add adds a row that is not a warning.
func (s *Summary) Add(label, text string) {
	s.Rows = append(s.Rows, SummaryRow{Label: label, Text: text})
}

// InVerdict reports whether the printed verdict already contains a text.
func (s *Summary) InVerdict(text string) bool {
	return slices.ContainsFunc(s.Verdict, func(v string) bool { return strings.Contains(elide(v), text) })
}

// PrintVerdict prints only the verdict and the next step, as the heading of -o wide.
func (s *Summary) PrintVerdict(out io.Writer) error {
	_, err := fmt.Fprint(out, strings.Join(s.heading(widthOf(out)), "\n"), "\n\n")
	return err
}

// Print prints the summary.
func (s *Summary) Print(out io.Writer) error {
	_, err := fmt.Fprintln(out, strings.Join(s.lines(widthOf(out)), "\n"))
	return err
}

func (s *Summary) lines(width int) []string {
	heading, groups := s.heading(width), s.groups()
	for limit := screenHeight; ; limit-- {
		lines := slices.Concat(heading, formatGroups(groups, limit, width), []string{"Use -o wide for details."})
		if len(lines) <= screenHeight || limit == 1 {
			return lines
		}
	}
}

func (s *Summary) heading(width int) (lines []string) {
	for _, text := range s.Verdict {
		lines = append(lines, hang("", elide(text), width)...)
	}
	return append(lines, hang("Next: ", s.Next, width)...)
}

// groups returns the distinct rows by kind, warnings first.
func (s *Summary) groups() (groups [][]SummaryRow) {
	seen := map[[2]string]bool{}
	for _, isWarning := range []bool{true, false} {
		index := map[string]int{}
		for _, r := range s.Rows {
			key, kind := [2]string{r.Label, r.Text}, cmp.Or(r.Kind, r.Label)
			if r.IsWarning != isWarning || seen[key] {
				continue
			}
			seen[key] = true
			if _, ok := index[kind]; !ok {
				index[kind], groups = len(groups), append(groups, nil)
			}
			groups[index[kind]] = append(groups[index[kind]], r)
		}
	}
	return groups
}

// formatGroups formats up to limit rows of each group, and counts the rest.
func formatGroups(groups [][]SummaryRow, limit, width int) (lines []string) {
	var rows []SummaryRow
	for _, g := range groups {
		rows = append(rows, g[:min(len(g), limit)]...)
		if len(g) > limit {
			rows = append(rows, SummaryRow{Text: fmt.Sprintf("… and %d more", len(g)-limit)})
		}
	}
	labelWidth := 0
	for _, r := range rows {
		if n := utf8.RuneCountInString(EscapeControls(r.Label)); n <= maxLabelWidth {
			labelWidth = max(labelWidth, n)
		}
	}
	indent := strings.Repeat(" ", labelWidth+4)
	for _, r := range rows {
		mark := "  "
		if r.IsWarning {
			mark = "! "
		}
		prefix := fmt.Sprintf("%s%-*s  ", mark, labelWidth, EscapeControls(r.Label))
		if utf8.RuneCountInString(prefix) > len(indent) || r.Text == "" {
			lines, prefix = append(lines, hang(mark, r.Label, width)...), indent
		}
		if !r.IsWhole {
			r.Text = elide(r.Text)
		}
		lines = append(lines, hang(prefix, r.Text, width)...)
		lines = append(lines, hang(indent+"→ ", r.Advice, width)...)
		for _, command := range r.Commands {
			lines = append(lines, indent+EscapeControls(command))
		}
	}
	return lines
}

// unbreakable matches a word, or a command with its arguments.
var unbreakable = regexp.MustCompile(`(kubectl|helm|fingerpost explain) [^;]*;?|\S+`)

// hang wraps text after a prefix, with a hanging indent. It returns no lines for an empty text.
func hang(prefix, text string, width int) []string {
	if text == "" {
		return nil
	}
	indent := utf8.RuneCountInString(prefix)
	lines := wrapWords(unbreakable.FindAllString(EscapeControls(text), -1), width-indent)
	for i := range lines {
		lines[i], prefix = prefix+lines[i], strings.Repeat(" ", indent)
	}
	return lines
}

func elide(text string) string {
	runes := []rune(text)
	if len(runes) <= maxTextLength {
		return text
	}
	return string(runes[:maxTextLength/2]) + " … " + string(runes[len(runes)-maxTextLength/2:])
}

// widthOf returns the width of a terminal up to [MaxWidth], or MaxWidth if out is not a terminal.
func widthOf(out io.Writer) int {
	if size := TerminalSize(out); size != nil && size.Width > 0 {
		return min(max(size.Width, minWidth), MaxWidth)
	}
	return MaxWidth
}
