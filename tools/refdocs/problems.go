package refdocs

import (
	"io/fs"
	"path"
	"strings"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

const troubleshootingPage = "docs/operations/troubleshooting.md"

// withProblems returns the troubleshooting page with the table of problems generated from the catalog.
func withProblems(repo fs.FS) (string, error) {
	lines := []string{row("Code", "Severity", "Problem", "Remedy"), "|---|---|---|---|"}
	for _, k := range diagnosis.Catalog() {
		link := strings.TrimPrefix(path.Join("..", k.Docs), "../operations/")
		link = strings.TrimPrefix(link, path.Base(troubleshootingPage))
		remedy := strings.ToUpper(k.Remedy[:1]) + k.Remedy[1:]
		lines = append(lines, row(code(k.Code), string(k.Severity), "["+k.Headline+"]("+link+")", remedy))
	}
	return withTable(repo, troubleshootingPage, lines)
}
