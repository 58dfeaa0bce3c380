package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fingerpost/fingerpost/internal/testing/golden"
)

// sharedFlags are documented once, instead of under each command that has all the flags of a set.
var sharedFlags = []struct {
	title string
	names []string
}{
	{"connection flags", []string{"admin-socket", "agents-namespace", "as", "as-group", "context", "kubeconfig", "request-timeout"}},
	{"namespace flags", []string{"all-namespaces", "namespace"}},
}

// TestReferenceIsUpToDate generates docs/reference/cli.md from the command tree and testdata/cli.md.tmpl. To rewrite
// the page, run: go test ./cmd/fingerpost -run Reference -update
func TestReferenceIsUpToDate(t *testing.T) {
	t.Setenv("POD_NAME", "") // affects the default of --node-id
	template, err := os.ReadFile("testdata/cli.md.tmpl")
	if err != nil {
		t.Fatal(err)
	}
	root := newRoot("fingerpost")
	services, _, err := root.Find([]string{"services"})
	if err != nil {
		t.Fatal(err)
	}
	replacements := []string{
		"{{index}}", commandIndex(root),
		"{{commands}}", commandSections(root),
	}
	for _, set := range sharedFlags {
		table := flagTable(services, func(name string) bool { return slices.Contains(set.names, name) })
		replacements = append(replacements, "{{"+set.title+"}}", table)
	}
	golden.Check(t, "../../docs/reference/cli.md", strings.NewReplacer(replacements...).Replace(string(template)))
}

func shortPath(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), "fingerpost ")
}

func anchor(title string) string { return "#" + strings.ReplaceAll(title, " ", "-") }

// documented returns the commands of a group that have a section. A command that only groups others has none.
func documented(root *cobra.Command, group string) []*cobra.Command {
	return slices.DeleteFunc(visibleCommands(root), func(cmd *cobra.Command) bool {
		top := cmd
		for top.Parent() != root {
			top = top.Parent()
		}
		return top.GroupID != group || cmd.HasAvailableSubCommands() && cmd.Long == ""
	})
}

func groups(root *cobra.Command) []*cobra.Group {
	return append(slices.Clone(root.Groups()), &cobra.Group{Title: "Other"})
}

func commandIndex(root *cobra.Command) string {
	rows := []string{"| Group | Commands |", "|---|---|"}
	for _, group := range groups(root) {
		var links []string
		for _, cmd := range documented(root, group.ID) {
			if !cmd.HasAvailableSubCommands() {
				links = append(links, fmt.Sprintf("[%s](%s)", shortPath(cmd), anchor(shortPath(cmd))))
			}
		}
		rows = append(rows, fmt.Sprintf("| %s | %s |", strings.TrimSuffix(group.Title, ":"), strings.Join(links, ", ")))
	}
	return strings.Join(rows, "\n")
}

func commandSections(root *cobra.Command) string {
	var blocks []string
	for _, group := range groups(root) {
		blocks = append(blocks, "## "+strings.TrimSuffix(group.Title, ":"))
		for _, cmd := range documented(root, group.ID) {
			blocks = append(blocks, commandSection(cmd)...)
		}
	}
	return strings.Join(blocks, "\n\n")
}

// commandSection returns the Markdown blocks that document one command.
func commandSection(cmd *cobra.Command) []string {
	blocks := []string{"### " + shortPath(cmd)}
	long := cmd.Long
	if long == "" {
		long = cmd.Short + "."
	}
	for paragraph := range strings.SplitSeq(long, "\n\n") {
		if strings.HasPrefix(paragraph, "  ") {
			blocks = append(blocks, "```text\n"+unindent(paragraph)+"\n```")
		} else {
			blocks = append(blocks, markdown(paragraph))
		}
	}
	if cmd.HasAvailableSubCommands() {
		return blocks
	}
	blocks = append(blocks, "Usage: `"+cmd.UseLine()+"`", "```sh\n"+unindent(cmd.Example)+"\n```")
	var shared, links []string
	for _, set := range sharedFlags {
		if !slices.ContainsFunc(set.names, func(name string) bool { return cmd.Flag(name) == nil }) {
			shared = append(shared, set.names...)
			links = append(links, fmt.Sprintf("[%s](%s)", set.title, anchor(set.title)))
		}
	}
	if table := flagTable(cmd, func(name string) bool { return !slices.Contains(shared, name) }); table != "" {
		blocks = append(blocks, table)
	}
	if len(links) > 0 {
		blocks = append(blocks, "Accepts the "+strings.Join(links, " and ")+".")
	}
	return blocks
}

// flagTable returns a table of the visible flags that include selects, or "" if there are none.
func flagTable(cmd *cobra.Command, include func(name string) bool) string {
	var rows strings.Builder
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden || !include(f.Name) {
			return
		}
		placeholder, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + placeholder)
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		value := ""
		if !slices.Contains([]string{"", "false", "0", "0s", "[]"}, f.DefValue) {
			value = "`" + f.DefValue + "`"
		}
		fmt.Fprintf(&rows, "\n| `%s` | %s | %s |", name, value, markdown(usage))
	})
	if rows.Len() == 0 {
		return ""
	}
	return "| Flag | Default | Description |\n|---|---|---|" + rows.String()
}

func unindent(text string) string {
	return strings.ReplaceAll(strings.TrimPrefix(text, "  "), "\n  ", "\n")
}

var (
	docsPath = regexp.MustCompile(`docs/([\w/-]+\.md)`)
	// codeInHelp matches quoted commands, flags, environment variables and label keys.
	codeInHelp = regexp.MustCompile(
		`"(?:fingerpost|uninstall|agent)\s[^"]+"|\B(?:-o \w+|--?[a-zA-Z][\w-]*|\$[\w/$]+)|fingerpost\.dev/[\w-]+`)
)

// markdown converts help text to Markdown.
func markdown(text string) string {
	text = codeInHelp.ReplaceAllStringFunc(text, func(code string) string { return "`" + strings.Trim(code, `"`) + "`" })
	text = strings.NewReplacer("*", `\*`, "|", `\|`).Replace(text)
	return docsPath.ReplaceAllString(text, "[$1](../$1)")
}
