package refdocs

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// metric is a Prometheus metric that the agent or the controller defines.
type metric struct {
	Name, Type, Labels, Help string
}

var metricName = regexp.MustCompile(`^(fingerpost|grpc_client|http_client|tcp_client)_[a-z0-9_]+$`)

// metricsPage reads the metrics from the source code, because a running agent exports only those that its kernel and
// traffic produce. TestEveryMetricIsInTheDocs in test/e2e/commands compares the page with a real scrape.
func metricsPage(repo fs.FS) (string, error) {
	found := map[string]metric{}
	err := walkSources(repo, ".go", func(name string, text []byte) error {
		if !strings.Contains(string(text), "prometheus/client_golang") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		return readMetrics(file, found)
	})
	if err != nil {
		return "", err
	}
	for name, note := range metricNotes {
		m, ok := found[name]
		if !ok {
			return "", fmt.Errorf("metricNotes lists unknown metric %s", name)
		}
		m.Help += " " + note
		found[name] = m
	}
	sections := map[string][]metric{}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		section := "Calls"
		if strings.HasPrefix(name, "fingerpost_controller_") {
			section = "Controller"
		} else if strings.HasPrefix(name, "fingerpost_") {
			section = "Agent"
		}
		sections[section] = append(sections[section], found[name])
	}
	return render("metrics", sections)
}

// sourceFile resolves the identifiers of one file by name, ignoring scopes.
type sourceFile struct {
	values     map[string]ast.Expr
	histograms []ast.Expr // descriptors that are passed to MustNewConstHistogram
}

// readMetrics adds the metrics that a file defines to found. It understands prometheus.*Opts literals, and calls in
// which the help text follows the name, such as prometheus.NewDesc and local helpers.
func readMetrics(file *ast.File, found map[string]metric) error {
	f := sourceFile{values: map[string]ast.Expr{}}
	for n := range ast.Preorder(file) {
		switch n := n.(type) {
		case *ast.ValueSpec:
			for i, value := range n.Values {
				f.values[n.Names[i].Name] = value
			}
		case *ast.AssignStmt:
			if id, ok := n.Lhs[0].(*ast.Ident); ok && n.Tok == token.DEFINE {
				f.values[id.Name] = n.Rhs[0]
			}
		case *ast.CallExpr:
			if lastName(n.Fun) == "MustNewConstHistogram" {
				f.histograms = append(f.histograms, f.values[lastName(n.Args[0])])
			}
		}
	}
	var errs []error
	ast.PreorderStack(file, nil, func(n ast.Node, stack []ast.Node) bool {
		if literal, ok := n.(*ast.BasicLit); ok && metricName.MatchString(f.text(literal)) {
			m := f.metric(literal, stack)
			if m.Help == "" {
				errs = append(errs, fmt.Errorf("failed to find the help text of metric %s", m.Name))
			}
			found[m.Name] = m
		}
		return true
	})
	return errors.Join(errs...)
}

// metric reads the definition around the literal with a metric's name. stack holds the literal's ancestors.
func (f sourceFile) metric(name *ast.BasicLit, stack []ast.Node) metric {
	m := metric{Name: f.text(name), Type: "gauge"}
	if strings.HasSuffix(m.Name, "_total") {
		m.Type = "counter"
	}
	var labels []string
	switch parent := stack[len(stack)-1].(type) {
	case *ast.KeyValueExpr:
		opts := stack[len(stack)-2].(*ast.CompositeLit)
		m.Type = strings.ToLower(strings.TrimSuffix(lastName(opts.Type), "Opts"))
		for _, element := range opts.Elts {
			switch field := element.(*ast.KeyValueExpr); lastName(field.Key) {
			case "Help":
				m.Help = f.text(field.Value)
			case "ConstLabels":
				labels = f.literals(field.Value)
			}
		}
		if call, ok := stack[len(stack)-3].(*ast.CallExpr); ok && strings.HasSuffix(lastName(call.Fun), "Vec") {
			labels = append(labels, f.literals(call.Args[1])...)
		}
	case *ast.CallExpr:
		help := slices.Index(parent.Args, ast.Expr(name)) + 1
		if help == len(parent.Args) {
			break
		}
		m.Help = f.text(parent.Args[help])
		if slices.Contains(f.histograms, ast.Expr(parent)) {
			m.Type = "histogram"
		}
		if lastName(parent.Fun) == "NewDesc" {
			labels = f.literals(parent.Args[2])
			break
		}
		// A helper takes label names as string arguments, or has them in its body.
		for i, arg := range parent.Args {
			if _, ok := arg.(*ast.BasicLit); ok && i != help-1 && i != help {
				labels = append(labels, f.text(arg))
			}
		}
		if helper, ok := f.values[lastName(parent.Fun)].(*ast.FuncLit); ok {
			labels = append(labels, f.literals(helper.Body)...)
		}
	}
	m.Labels = code(labels...)
	return m
}

// text evaluates a constant string expression. It returns "" for anything else.
func (f sourceFile) text(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		s, _ := strconv.Unquote(e.Value)
		return s
	case *ast.BinaryExpr:
		if left, right := f.text(e.X), f.text(e.Y); left != "" && right != "" {
			return left + right
		}
	}
	return ""
}

// literals returns the string literals below a node, including those in the slice variables that it refers to.
func (f sourceFile) literals(root ast.Node) []string {
	var all []string
	for n := range ast.Preorder(root) {
		switch n := n.(type) {
		case *ast.BasicLit:
			if n.Kind == token.STRING {
				all = append(all, f.text(n))
			}
		case *ast.Ident:
			if list, ok := f.values[n.Name].(*ast.CompositeLit); ok {
				all = append(all, f.literals(list)...)
			}
		}
	}
	return all
}

// lastName returns "b" for the expressions b and a.b, and "" for anything else.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
