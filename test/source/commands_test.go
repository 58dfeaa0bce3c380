package source_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	// commandStart matches the beginning of a command. A verb can stand for the name of this program.
	commandStart = regexp.MustCompile(`\b(kubectl|helm|bpftool|openssl|curl|grpcurl|fingerpost) +[-%a-z]|%s uninstall `)
	// commandEnd matches the punctuation or the word with which a sentence continues after a command.
	commandEnd = regexp.MustCompile("[;`\n()]|[,.:] | (to|and|or|for|when|shows|prints|why|failed|now) ")
	verb       = regexp.MustCompile(`%(\[\d\])?[.\d]*[sdvq]`)
)

// commandBuilders quote the arguments of the format that is their first argument.
var commandBuilders = []string{"shell.Command", "commandf"}

// notSuggestions are the directories and files whose texts only look like suggested commands.
var notSuggestions = []string{
	"demo", // echoes its own commands
	"cmd/fingerpost/internal/supportbundle/collect.go", // prints the version
	"cmd/fingerpost/version.go",
}

// hasVariableInCommand reports whether a format has a verb within a command.
func hasVariableInCommand(format string) bool {
	for _, start := range commandStart.FindAllStringIndex(format, -1) {
		command := format[start[0]+1:]
		if end := commandEnd.FindStringIndex(command); end != nil {
			command = command[:end[0]]
		}
		if verb.MatchString(command) {
			return true
		}
	}
	return false
}

// formatOf returns the text of a string expression, with a verb for each operand that is not a literal.
func formatOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	case *ast.ParenExpr:
		return formatOf(e.X)
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return formatOf(e.X) + formatOf(e.Y)
		}
	case *ast.CallExpr:
		if slices.Contains(commandBuilders, types.ExprString(e.Fun)) {
			return verb.ReplaceAllString(formatOf(e.Args[0]), "X")
		}
	}
	return "%s"
}

// unquotedCommands returns the expressions that put a variable into a command without a builder.
func unquotedCommands(file *ast.File) (found []ast.Expr) {
	var visit func(ast.Node) bool
	visit = func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec: // package preflight passes its templates to shell.Command
			return n.Type == nil || types.ExprString(n.Type) != "template"
		case *ast.CallExpr:
			if !slices.Contains(commandBuilders, types.ExprString(n.Fun)) {
				return true
			}
			_, isConcatenated := n.Args[0].(*ast.BinaryExpr)
			hasArguments := strings.Count(formatOf(n.Args[0]), "%s") == len(n.Args)-1
			if isConcatenated || !hasArguments && !n.Ellipsis.IsValid() {
				found = append(found, n)
			}
			for _, arg := range n.Args[1:] {
				ast.Inspect(arg, visit)
			}
			return false
		case *ast.CompositeLit: // words that are joined later
			if _, isList := n.Type.(*ast.ArrayType); isList && len(n.Elts) > 1 {
				program, first := formatOf(n.Elts[0]), formatOf(n.Elts[1])
				isWord := !strings.Contains(program, " ")
				if isWord && first != "%s" && program != "%s" && commandStart.MatchString(program+" "+first) {
					found = append(found, n)
				}
			}
		case *ast.BasicLit, *ast.BinaryExpr:
			if hasVariableInCommand(formatOf(n.(ast.Expr))) {
				found = append(found, n.(ast.Expr))
				return false
			}
		}
		return true
	}
	ast.Inspect(file, visit)
	return found
}

func TestSuggestedCommandsQuoteTheirArguments(t *testing.T) {
	root, positions := os.DirFS("../.."), token.NewFileSet()
	check := func(name string, _ fs.DirEntry, err error) error {
		isSkipped := slices.Contains(notProduct, name) || slices.Contains(notSuggestions, name) || path.Base(name) == "testdata"
		if isSkipped && path.Ext(name) == "" {
			return fs.SkipDir
		}
		if err != nil || isSkipped || strings.HasSuffix(name, "_test.go") || !slices.Contains([]string{".go", ".mjs"}, path.Ext(name)) {
			return err
		}
		source, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		if path.Ext(name) == ".mjs" {
			if hasVariableInCommand(strings.NewReplacer("${", "%s", "' + ", "%s").Replace(string(source))) {
				t.Errorf("%s builds a command; let the server build it with shell.Command", name)
			}
			return nil
		}
		file, err := parser.ParseFile(positions, name, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, e := range unquotedCommands(file) {
			t.Errorf("%s: use shell.Command, with one literal and an argument for each %%s: %s",
				positions.Position(e.Pos()), types.ExprString(e))
		}
		return nil
	}
	for top := range mayImport {
		if err := fs.WalkDir(root, top, check); err != nil {
			t.Fatal(err)
		}
	}
}

func TestUnquotedCommandsAreRecognized(t *testing.T) {
	for expression, want := range map[string]int{
		`fmt.Sprintf("kubectl -n %s get pods", ns)`:                1,
		`fmt.Errorf("failed; run helm rollback "+"fp %d", n)`:      1,
		`"see fingerpost explain pod " + name`:                     1,
		`print("%s uninstall cluster --cleanup-image %s", p, i)`:   1,
		`strings.Join([]string{"kubectl", "get", name}, " ")`:      1,
		`shell.Command("kubectl get " + name)`:                     1,
		`shell.Command("kubectl get %s %s", name)`:                 1,
		`shell.Command("kubectl get %s", kind) + " " + name`:       1,
		`"run " + shell.Command("kubectl get %s", name)`:           0,
		`fmt.Sprintf("run fingerpost check to test port %d", n)`:   0,
		`fmt.Sprintf("see fingerpost status; node %s is down", n)`: 0,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; var _ = "+expression, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(unquotedCommands(file)); got != want {
			t.Errorf("%s has %d findings, want %d", expression, got, want)
		}
	}
}
