package supportbundle

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

const (
	// rootDir is the top-level directory in the archive.
	rootDir = "fingerpost-support/"
	// maxFile is the maximum size of a file, in bytes. Larger logs keep their end, and other files their beginning.
	maxFile = 16 << 20
)

// archive is a .tar.gz that is being written. It is safe for concurrent use.
type archive struct {
	max int64 // maximum total size in bytes, before compression
	now time.Time

	// mu guards the fields below.
	mu       sync.Mutex
	gz       *gzip.Writer
	tar      *tar.Writer
	err      error // first write error
	bytes    int64
	redacted int
	files    []entry
	missing  []entry
}

// entry is a line of the index.
type entry struct {
	name  string
	bytes int
	note  string // for a missing file, the reason
}

func newArchive(out io.Writer, limit int64) *archive {
	gz := gzip.NewWriter(out)
	return &archive{max: limit, now: time.Now(), gz: gz, tar: tar.NewWriter(gz)}
}

// add redacts and adds a file. It truncates files larger than maxFile and skips files that exceed the total limit.
func (a *archive) add(name string, text []byte) {
	text, n := redact(text)
	note := ""
	if size := len(text); size > maxFile {
		note = fmt.Sprintf("truncated by %d bytes", size-maxFile)
		if strings.HasSuffix(name, ".log") {
			text = text[size-maxFile:]
		} else {
			text = text[:maxFile]
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.redacted += n
	if a.bytes+int64(len(text)) > a.max {
		a.missing = append(a.missing, entry{name: name, note: fmt.Sprintf("skipped: its %d bytes would exceed --max-size",
			len(text))})
		return
	}
	a.bytes += int64(len(text))
	a.files = append(a.files, entry{name, len(text), note})
	a.writeLocked(name, text)
}

// addMissing records in the index that a file could not be collected.
func (a *archive) addMissing(name string, reason string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	text, _ := redact([]byte(strings.Join(strings.Fields(reason), " ")))
	a.missing = append(a.missing, entry{name: name, note: string(text)})
}

func (a *archive) writeLocked(name string, text []byte) {
	if a.err != nil {
		return
	}
	a.err = a.tar.WriteHeader(&tar.Header{Name: rootDir + name, Mode: 0o600, Size: int64(len(text)), ModTime: a.now})
	if a.err == nil {
		_, a.err = a.tar.Write(text)
	}
}

// close writes the index and finishes the archive.
func (a *archive) close(head string) (Summary, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.writeLocked("index.txt", a.indexLocked(head))
	err := cmp.Or(a.err, a.tar.Close(), a.gz.Close())
	return Summary{Files: len(a.files), Missing: len(a.missing), Redacted: a.redacted}, err
}

func (a *archive) indexLocked(head string) []byte {
	byName := func(x, y entry) int { return strings.Compare(x.name, y.name) }
	slices.SortFunc(a.files, byName)
	slices.SortFunc(a.missing, byName)
	var b bytes.Buffer
	fmt.Fprintf(&b, "%s\nwritten %s\n%d suspected keys or tokens were replaced with %s\n\n",
		head, a.now.UTC().Format(time.RFC3339), a.redacted, redacted)
	table := cli.NewTable(&b)
	table.Row("FILE", "BYTES", "NOTE")
	for _, f := range a.files {
		table.Row(f.name, f.bytes, f.note)
	}
	if len(a.missing) > 0 {
		table.Row("") // ends column alignment
		table.Row("MISSING", "REASON")
		for _, f := range a.missing {
			table.Row(f.name, f.note)
		}
	}
	_ = table.Flush() // cannot fail for a bytes.Buffer
	return b.Bytes()
}
