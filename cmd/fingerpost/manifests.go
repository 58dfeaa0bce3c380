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
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// addFileFlags adds kubectl's --filename and --recursive flags.
func addFileFlags(cmd *cobra.Command, files *[]string, recursive *bool) {
	cmd.Flags().StringSliceVarP(files, "filename", "f", nil,
		"`FILE`, directory or URL with YAML or JSON manifests, or - for standard input")
	cmd.Flags().BoolVarP(recursive, "recursive", "R", false, "read directories recursively")
}

// onlyFiles rejects positional arguments, which are usually files passed without --filename.
func onlyFiles(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("unexpected argument %q: pass each file or directory with -f, or as a comma-separated list", args[0])
	}
	return nil
}

// changeManifests applies change to the manifests and prints them as one stream. It writes one line per workload and
// warning to standard error.
func changeManifests(cmd *cobra.Command, names []string, recursive bool,
	change func([]injection.File) ([]byte, []injection.Outcome, error), describe func(injection.Outcome) string,
) error {
	if len(names) == 0 {
		return cli.WithHelp(cmd, errors.New("--filename is required: use -f FILE, or -f - for standard input"))
	}
	files, err := readManifests(cmd.Context(), names, recursive, cmd.InOrStdin())
	if err != nil {
		return err
	}
	isEmpty := func(f injection.File) bool { return len(bytes.TrimSpace(f.Data)) == 0 }
	if !slices.ContainsFunc(files, func(f injection.File) bool { return !isEmpty(f) }) {
		return errors.New(files[0].Name + ": input is empty")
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
			report("%s: unchanged: %s", w.Object, w.Reason)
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
			report("%s: input is empty", f.Name)
		case !reported[f.Name]:
			report("%s: no workloads found", f.Name)
		}
	}
	return nil
}

const (
	// Like kubectl, retry a URL after a server error.
	urlTries   = 3
	urlPause   = time.Second
	urlTimeout = time.Minute // per attempt
)

// readManifests reads the --filename arguments as kubectl does. Each is a file, a directory (its *.yaml, *.yml and
// *.json files), a URL, a glob pattern, or "-" for stdin, which may appear only once.
func readManifests(ctx context.Context, names []string, recursive bool, stdin io.Reader) ([]injection.File, error) {
	var files []injection.File
	add := func(name string, in io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(in, manifest.MaxSize+1))
		if err != nil {
			return fmt.Errorf("failed to read %s: %w", name, err)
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
		return nil, cli.UsageError("duplicate --filename -: standard input can be read only once")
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

// manifestsAt returns path if it is a file, or the manifests in it if it is a directory.
func manifestsAt(path string, recursive bool) ([]string, error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return []string{path}, err
	}
	var found []string
	subdirs := 0
	root := filepath.Clean(path) + string(filepath.Separator) // the trailing separator follows a symlink
	err := filepath.WalkDir(root, func(at string, e fs.DirEntry, err error) error {
		switch {
		case err != nil || at == root:
			return err
		case e.IsDir() && (!recursive || strings.HasPrefix(e.Name(), "..")): // "..*" are snapshots in a ConfigMap volume
			subdirs++
			return filepath.SkipDir
		case !e.IsDir() && slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(at)):
			found = append(found, at)
		}
		return nil
	})
	if err == nil && len(found) == 0 {
		err = fmt.Errorf("no *.yaml, *.yml or *.json files in %s", path)
		if subdirs > 0 && !recursive {
			err = fmt.Errorf("%w; use -R to include subdirectories", err)
		}
	}
	return found, err
}

// get fetches a URL, retrying network and server errors. The caller must close the body.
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
			err = fmt.Errorf("failed to read %s: server returned %s", url, resp.Status)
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
