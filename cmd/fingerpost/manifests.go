package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/manifest"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// addFileFlags adds the flags that say which manifests are read, as in kubectl.
func addFileFlags(cmd *cobra.Command, files *[]string, recursive *bool) {
	cmd.Flags().StringSliceVarP(files, "filename", "f", nil, "`FILE`, folder or URL with the manifests, YAML or JSON; - is standard input")
	cmd.Flags().BoolVarP(recursive, "recursive", "R", false, "also read the folders within a folder")
}

// onlyFiles refuses arguments of a command that takes its files by the flag --filename.
func onlyFiles(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("%q is no flag: give each file or folder with -f, or several with commas between them", args[0])
	}
	return nil
}

// changeManifests prints the changed manifests as one stream. Standard error gets a line for each workload and
// warning.
func changeManifests(cmd *cobra.Command, names []string, recursive bool,
	change func([]injection.File) ([]byte, []injection.Outcome, error), describe func(injection.Outcome) string,
) error {
	if len(names) == 0 {
		return cli.UsageError("--filename is needed: say -f FILE, or -f - for standard input; see %s --help", cmd.CommandPath())
	}
	files, err := readManifests(cmd.Context(), names, recursive, cmd.InOrStdin())
	if err != nil {
		return err
	}
	isEmpty := func(f injection.File) bool { return len(bytes.TrimSpace(f.Data)) == 0 }
	if !slices.ContainsFunc(files, func(f injection.File) bool { return !isEmpty(f) }) {
		return errors.New(files[0].Name + ": there is nothing in it")
	}
	out, outcomes, err := change(files)
	if err != nil {
		return err
	}
	if _, err := cmd.OutOrStdout().Write(out); err != nil {
		return err
	}
	report := func(format string, args ...any) {
		fmt.Fprintln(cmd.ErrOrStderr(), cli.EscapeControls(fmt.Sprintf(format, args...)))
	}
	reported := map[string]bool{} // files and warnings
	for _, w := range outcomes {
		reported[w.File] = true
		if w.Mode != "" {
			report("%s: %s", w.Object, describe(w))
		} else {
			report("%s: left as it is: %s", w.Object, w.Reason)
		}
		for warning := range strings.Lines(w.Warnings) {
			if warning = strings.TrimSpace(warning); !reported[warning] {
				report("warning: %s", warning)
			}
			reported[warning] = true
		}
	}
	for _, f := range files {
		switch {
		case isEmpty(f):
			report("%s: there is nothing in it", f.Name)
		case !reported[f.Name]:
			report("%s: no workload in it", f.Name)
		}
	}
	return nil
}

const (
	// As kubectl does, a URL is tried again if its server fails.
	urlTries   = 3
	urlPause   = time.Second
	urlTimeout = time.Minute // of one try
)

// readManifests reads the manifests of the flag --filename, by the rules of kubectl: files,
// folders with their *.yaml, *.yml and *.json files, URLs, glob patterns, and "-" for stdin,
// once.
func readManifests(ctx context.Context, names []string, recursive bool, stdin io.Reader) ([]injection.File, error) {
	var files []injection.File
	add := func(name string, in io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(in, manifest.MaxSize+1))
		if err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}
		files = append(files, injection.File{Name: name, Data: data})
		return nil
	}
	read := func(path string) error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		return add(path, f)
	}
	if i := slices.Index(names, "-"); i >= 0 && slices.Contains(names[i+1:], "-") {
		return nil, cli.UsageError("--filename - is given twice: standard input can be read once")
	}
	for _, name := range names {
		if name == "-" {
			if err := add("standard input", stdin); err != nil {
				return nil, err
			}
			continue
		}
		if strings.HasPrefix(name, "http://") || strings.HasPrefix(name, "https://") {
			body, err := get(ctx, name)
			if err != nil {
				return nil, err
			}
			err = add(name, body)
			_ = body.Close()
			if err != nil {
				return nil, err
			}
			continue
		}
		paths := []string{name}
		if _, err := os.Stat(name); errors.Is(err, fs.ErrNotExist) {
			if matches, err := filepath.Glob(name); err == nil && len(matches) > 0 {
				paths = matches
			}
		}
		for _, path := range paths {
			all, err := manifestsAt(path, recursive)
			if err != nil {
				return nil, err
			}
			for _, path := range all {
				if err := read(path); err != nil {
					return nil, err
				}
			}
		}
	}
	return files, nil
}

// manifestsAt returns the path of a file, or those of the manifests in a folder.
func manifestsAt(path string, recursive bool) ([]string, error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return []string{path}, err
	}
	var found []string
	folders := 0
	root := filepath.Clean(path) + string(filepath.Separator) // also where it is a link
	err := filepath.WalkDir(root, func(at string, e fs.DirEntry, err error) error {
		switch {
		case err != nil || at == root:
			return err
		case e.IsDir() && (!recursive || strings.HasPrefix(e.Name(), "..")): // a version of a ConfigMap volume
			folders++
			return filepath.SkipDir
		case !e.IsDir() && slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(at)):
			found = append(found, at)
		}
		return nil
	})
	if err == nil && len(found) == 0 {
		err = fmt.Errorf("%s has no *.yaml, *.yml or *.json file", path)
		if folders > 0 && !recursive {
			err = fmt.Errorf("%w; -R also reads the folders within it", err)
		}
	}
	return found, err
}

// get returns the body of a URL.
func get(ctx context.Context, url string) (io.ReadCloser, error) {
	client := http.Client{Timeout: urlTimeout}
	for try := 1; ; try++ {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return nil, err
		}
		resp, err := client.Do(req)
		if err == nil && resp.StatusCode == http.StatusOK {
			return resp.Body, nil
		}
		again := true
		if err == nil {
			_ = resp.Body.Close()
			err = fmt.Errorf("read %s: the server answers %s", url, resp.Status)
			again = resp.StatusCode >= 500
		}
		if !again || try == urlTries {
			return nil, err
		}
		if !notify.Sleep(ctx, urlPause) {
			return nil, ctx.Err()
		}
	}
}
