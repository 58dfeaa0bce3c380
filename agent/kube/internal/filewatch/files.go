// Package filewatch reads the manifests of a file or a folder, and reports when they change.
package filewatch

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const (
	maxDepth   = 16      // of folders in folders
	maxEntries = 200_000 // in all folders
)

// extensions are those of the files that are read in a folder.
var extensions = []string{".yaml", ".yml", ".json", ".yaml.gz", ".yml.gz", ".json.gz"}

// File is a file and its content.
type File struct {
	Path string
	Data []byte
}

// Read reads the file at path, or the files of the folder and of the folders in it. The
// error has one line and names the file.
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
	var inner *fs.PathError // names the file too
	if errors.As(err, &inner) {
		err = inner.Err
	}
	return fmt.Errorf("source file %q: %w", path, err)
}

// tree is what find has found.
//
// Names that begin with a dot are left out, as by a shell. In a ConfigMap volume these are the
// folders to which the links with the visible names lead.
type tree struct {
	files   []string // sorted by folder
	folders []string
	visited map[inode]bool // folders: a link can lead back
	entries int
}

// inode identifies a file whatever the path to it.
type inode struct{ device, number uint64 }

func inodeOf(info os.FileInfo) inode {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return inode{uint64(st.Dev), st.Ino}
	}
	return inode{}
}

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
		return nil, fileError(path, errors.New("is neither a file nor a directory"))
	}
	if err := t.visit(path, info, 0); err != nil {
		return nil, err
	}
	if len(t.files) == 0 {
		return nil, fileError(path, errors.New("has no *.yaml, *.yml or *.json file; an empty world is a file with `items: []`"))
	}
	return t, nil
}

func (t *tree) visit(folder string, info os.FileInfo, depth int) error {
	if t.visited[inodeOf(info)] {
		return nil
	}
	t.visited[inodeOf(info)] = true
	if depth > maxDepth {
		return fileError(folder, fmt.Errorf("is more than %d folders deep", maxDepth))
	}
	entries, err := os.ReadDir(folder)
	if err != nil {
		return fileError(folder, err)
	}
	if t.entries += len(entries); t.entries > maxEntries {
		return fileError(folder, fmt.Errorf("has more than %d files with the folders around it: give the folder of the dump alone", maxEntries))
	}
	t.folders = append(t.folders, folder)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") || e.Name() == "lost+found" { // a folder of the file system itself
			continue
		}
		path := filepath.Join(folder, e.Name())
		if e.IsDir() || e.Type()&os.ModeSymlink != 0 {
			if info, err := os.Stat(path); err == nil && info.IsDir() {
				if err := t.visit(path, info, depth+1); err != nil {
					return err
				}
				continue
			}
		}
		if slices.ContainsFunc(extensions, func(ext string) bool { return strings.HasSuffix(e.Name(), ext) }) {
			t.files = append(t.files, path)
		}
	}
	return nil
}
