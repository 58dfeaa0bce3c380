package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// Output is the flag --output: table, json or yaml, and wide for lists.
type Output struct {
	Format  string
	formats []string // nil: defaultFormats
}

var defaultFormats = []string{"table", "json", "yaml"}

// Add adds the flag.
func (o *Output) Add(cmd *cobra.Command) { o.AddFormats(cmd, defaultFormats...) }

// AddForList adds the flag of a list, which takes wide as well.
func (o *Output) AddForList(cmd *cobra.Command) { o.AddFormats(cmd, "table", "wide", "json", "yaml") }

// AddFormats adds the flag with these formats. The first one is the default.
func (o *Output) AddFormats(cmd *cobra.Command, formats ...string) {
	o.formats = formats
	cmd.Flags().StringVarP(&o.Format, "output", "o", formats[0], strings.Join(formats, ", "))
	Complete(cmd, "output", formats...)
}

// Check returns a usage error for an unknown format.
func (o *Output) Check() error {
	formats := o.formats
	if formats == nil {
		formats = defaultFormats
	}
	if slices.Contains(formats, o.Format) {
		return nil
	}
	return UsageError("--output %q: say %s", o.Format, strings.Join(formats, ", "))
}

// IsTable reports whether a table is printed, wide or not.
func (o *Output) IsTable() bool { return o.Format == "table" || o.Format == "wide" }

// PrintBody prints an answer in JSON as JSON or YAML.
func (o *Output) PrintBody(out io.Writer, body []byte) error {
	if o.Format == "yaml" {
		text, err := yaml.JSONToYAML(body)
		if err == nil {
			_, err = out.Write(text)
		}
		return err
	}
	var indented bytes.Buffer
	if err := json.Indent(&indented, body, "", "  "); err != nil {
		return err
	}
	_, err := fmt.Fprintln(out, strings.TrimSpace(indented.String()))
	return err
}

// Present prints an answer in JSON: as JSON, as YAML, or as the table that the function writes.
func Present[T any](out io.Writer, o *Output, body []byte, rows func(*Table, T)) (v T, err error) {
	if v, err = adminapi.Decode[T](body); err != nil {
		return v, err
	}
	if !o.IsTable() {
		return v, o.PrintBody(out, body)
	}
	w := NewTable(out)
	rows(w, v)
	return v, w.Flush()
}
