package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"text/template"
)

const (
	templateDir = "test/bench/results/templates"
	pagePath    = "docs/internals/benchmarks.md"
	readmePath  = "README.md"
)

// generate returns the content of the generated files by path.
func generate() (map[string]string, error) {
	results, err := load()
	if err != nil {
		return nil, err
	}
	f := &figures{results: results}
	templates, err := parseTemplates(f)
	if err != nil {
		return nil, err
	}
	readme, err := os.ReadFile(readmePath)
	if err != nil {
		return nil, err
	}
	var errs []error
	render := func(name string) string {
		var text strings.Builder
		f.used = nil
		errs = append(errs, templates.ExecuteTemplate(&text, name, nil))
		return text.String()
	}
	files := map[string]string{pagePath: render("page.tmpl"), readmePath: string(readme), chartPath: drawChart(f)}
	for _, t := range templates.Templates() {
		if strings.HasPrefix(t.Name(), "readme-") {
			if files[readmePath], err = replaceRegion(files[readmePath], t.Name(), render(t.Name())); err != nil {
				return nil, fmt.Errorf("%s: %w", readmePath, err)
			}
		}
	}
	return files, errors.Join(append(errs, f.err())...)
}

func parseTemplates(f *figures) (*template.Template, error) {
	return template.New("").Funcs(f.funcs()).ParseGlob(templateDir + "/*.tmpl")
}

// replaceRegion replaces the text between the comments that mark a template's output.
func replaceRegion(page, name, text string) (string, error) {
	begin, end := fmt.Sprintf("<!-- generated from %s: %s -->", templateDir, name), "<!-- end -->"
	at := regexp.MustCompile(regexp.QuoteMeta(begin) + `(?s)(.*?)<!--`).FindStringSubmatchIndex(page)
	if at == nil || !strings.HasPrefix(page[at[3]:], end) {
		return "", fmt.Errorf("missing %s followed by %s", begin, end)
	}
	return page[:at[2]] + "\n\n" + text + "\n\n" + page[at[3]:], nil
}
