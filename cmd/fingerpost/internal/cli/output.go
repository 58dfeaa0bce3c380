package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// Output holds the --output flag and prints responses in the selected format.
type Output struct {
	Format  string
	formats []string // nil: defaultFormats
}

var defaultFormats = []string{"table", "json", "yaml"}

// Add adds --output with the formats table, json and yaml.
func (o *Output) Add(cmd *cobra.Command) { o.AddFormats(cmd, defaultFormats...) }

// AddForList adds --output with the formats table, wide, json and yaml.
func (o *Output) AddForList(cmd *cobra.Command) { o.AddFormats(cmd, "table", "wide", "json", "yaml") }

// AddFormats adds --output with the given formats. The first is the default.
func (o *Output) AddFormats(cmd *cobra.Command, formats ...string) {
	o.formats = formats
	cmd.Flags().StringVarP(&o.Format, "output", "o", formats[0], "output format: "+Alternatives(formats))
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
	return UsageError("invalid --output %q: must be %s", o.Format, Alternatives(formats))
}

// IsTable reports whether the format is table or wide.
func (o *Output) IsTable() bool { return o.Format == "table" || o.Format == "wide" }

// IsShort reports whether the format is table, for which diagnoses print a [Summary].
func (o *Output) IsShort() bool { return o.Format == "table" }

// PrintBody prints a JSON response as indented JSON or as YAML.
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

// Present decodes a JSON response, prints it in the selected format, and returns it. rows writes the table format.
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

// ScreenSize is the size of a terminal in characters. Zero means unknown.
type ScreenSize struct{ Width, Height int }

// TerminalSize returns the size of the terminal behind out, or nil if out is not a terminal.
func TerminalSize(out io.Writer) *ScreenSize {
	f, ok := out.(*os.File)
	if !ok {
		return nil
	}
	width, height, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return nil
	}
	return &ScreenSize{width, height}
}
