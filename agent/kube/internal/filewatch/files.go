// Package filewatch reads manifests from a file or directory, and reports when they change.
package filewatch

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	maxDepth   = 16      // maximum directory nesting
	maxEntries = 200_000 // maximum entries across all directories
)

// extensions lists the file extensions that are read from a directory, in any case.
var extensions = []string{".yaml", ".yml", ".json", ".yaml.gz", ".yml.gz", ".json.gz"}

// File is a file and its content.
type File struct {
	Path string
	Data []byte
}

// Read reads the file at path, or all manifests under it if it is a directory. The error is a single line that names
// the file.
func Read(path string) ([]File, error) {
	found, err := find(path)
	if err != nil {
		return nil, err
	}
	files := make([]File, len(found.files))
	for i, path := range found.files {
		data, err := os.ReadFile(path)
		if err != nil {
			return nil, fileError(path, err)
		}
		files[i] = File{path, data}
	}
	return files, nil
}

func fileError(path string, err error) error {
	var inner *fs.PathError // would repeat the file name
	if errors.As(err, &inner) {
		err = inner.Err
	}
	return fmt.Errorf("source file %q: %w", path, err)
}

// tree is the result of find.
//
// Names that start with a dot are skipped, as in a shell glob. In a ConfigMap volume, these are the directories that
// the visible symlinks point to.
type tree struct {
	files   []string // sorted by directory
	dirs    []string
	visited map[inode]bool // visited directories, to break symlink cycles
	entries int
}

// inode identifies a file regardless of its path.
type inode struct{ device, number uint64 }

func find(path string) (*tree, error) {
	t := &tree{visited: map[inode]bool{}}
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, fileError(path, err)
	case info.Mode().IsRegular():
		t.files = []string{path}
		return t, nil
	case !info.IsDir():
		return nil, fileError(path, errors.New("not a regular file or directory"))
	}
	if err := t.visit(path, info, 0); err != nil {
		return nil, err
	}
	if len(t.files) == 0 {
		return nil, fileError(path, errors.New("no *.yaml, *.yml or *.json files found; "+
			"for an empty cluster, add a file with `items: []`"))
	}
	return t, nil
}

func (t *tree) visit(dir string, info os.FileInfo, depth int) error {
	if t.visited[inodeOf(info)] {
		return nil
	}
	t.visited[inodeOf(info)] = true
	if depth > maxDepth {
		return fileError(dir, fmt.Errorf("directories are nested more than %d levels deep", maxDepth))
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fileError(dir, err)
	}
	if t.entries += len(entries); t.entries > maxEntries {
		return fileError(dir, fmt.Errorf("directory tree has more than %d entries; "+
			"specify a directory that contains only the cluster dump", maxEntries))
	}
	t.dirs = append(t.dirs, dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") || e.Name() == "lost+found" { // created by the file system
			continue
		}
		path := filepath.Join(dir, e.Name())
		if e.IsDir() || e.Type()&os.ModeSymlink != 0 {
			if info, err := os.Stat(path); err == nil && info.IsDir() {
				if err := t.visit(path, info, depth+1); err != nil {
					return err
				}
				continue
			}
		}
		if slices.ContainsFunc(extensions, func(ext string) bool { return strings.HasSuffix(strings.ToLower(e.Name()), ext) }) {
			t.files = append(t.files, path)
		}
	}
	return nil
}
