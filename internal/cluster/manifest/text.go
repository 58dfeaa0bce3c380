package manifest

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf8"
)

// MaxSize limits the size of a decompressed file, in bytes.
const MaxSize = 256 << 20

// Text returns the content of a file as UTF-8. It decompresses gzip, decodes UTF-16 and UTF-32, and replaces lone
// carriage returns with newlines. Logs in the output of kubectl cluster-info dump become empty lines. UTF-8 text with
// Unix or Windows line endings is returned unchanged.
func Text(data []byte) ([]byte, error) {
	data, err := unpack(data)
	if err != nil {
		return nil, err
	}
	// Logs can contain arbitrary bytes, so they are removed before decoding. Logs in UTF-16 are removed afterwards.
	for _, step := range []func([]byte) ([]byte, error){blankLogs, decode, blankLogs} {
		if data, err = step(data); err != nil {
			return nil, err
		}
	}
	if !utf8.Valid(data) {
		return nil, notUTF8(data)
	}
	if webPage.Match(data) {
		return nil, errors.New("found an HTML page: use the URL of the raw file")
	}
	return lineFeeds(data), nil
}

var webPage = regexp.MustCompile(`(?i)\A\s*<(!doctype )?html`)

// archives lists unsupported archive formats, so that errors can name them.
var archives = []struct {
	offset      int
	magic, name string
}{
	{0, "\x28\xb5\x2f\xfd", "zstd"}, {0, "\xfd7zXZ\x00", "xz"}, {4, "1AY&SY", "bzip2"}, {0, "PK\x03\x04", "zip"}, {257, "ustar", "tar"},
}

func unpack(data []byte) ([]byte, error) {
	if bytes.HasPrefix(data, []byte("\x1f\x8b")) {
		r, err := gzip.NewReader(bytes.NewReader(data)) // reads all members
		if err == nil {
			data, err = io.ReadAll(io.LimitReader(r, MaxSize+1))
		}
		switch {
		case errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF):
			return nil, errors.New("the gzip file is truncated")
		case err != nil:
			return nil, fmt.Errorf("the gzip file is corrupt: %w", err)
		}
	}
	if len(data) > MaxSize {
		return nil, fmt.Errorf("file is larger than %d MiB", MaxSize>>20)
	}
	for _, a := range archives {
		if len(data) > a.offset && bytes.HasPrefix(data[a.offset:], []byte(a.magic)) {
			return nil, fmt.Errorf("%s archives are not supported: extract the file first", a.name)
		}
	}
	return data, nil
}

func notUTF8(text []byte) error {
	at := 0
	for at < len(text) {
		r, n := utf8.DecodeRune(text[at:])
		if r == utf8.RuneError && n == 1 {
			break
		}
		at += n
	}
	return fmt.Errorf("line %d: byte 0x%02x is not valid UTF-8; the file probably uses a legacy code page such as Windows-1252: save it as UTF-8", lineAt(text, at), text[at])
}

// lineAt returns the 1-based line number of an offset.
func lineAt(text []byte, offset int) int { return 1 + bytes.Count(text[:offset], []byte("\n")) }

// logStart is the line that kubectl cluster-info dump writes before the log of a
// container.
var logStart = regexp.MustCompile(`(?m)^==== START logs for container (\S+ of pod \S+) ====\r?$`)

// blankLogs replaces each log by the same number of empty lines.
func blankLogs(text []byte) ([]byte, error) {
	if !bytes.Contains(text, []byte("==== START logs for container ")) {
		return text, nil
	}
	var out []byte
	at := 0
	for {
		m := logStart.FindSubmatchIndex(text[at:])
		if m == nil {
			return append(out, text[at:]...), nil
		}
		start, of := at+m[0], text[at+m[2]:at+m[3]]
		// The last line of a log may lack its newline.
		last := fmt.Appendf(nil, "==== END logs for container %s ====", of)
		n := bytes.Index(text[start:], last)
		if n < 0 {
			return nil, fmt.Errorf("line %d: the log of container %s has no end marker: the file is truncated", lineAt(text, start), of)
		}
		end := start + n + len(last)
		out = append(out, text[at:start]...)
		out = append(out, bytes.Repeat([]byte("\n"), bytes.Count(text[start:end], []byte("\n")))...)
		at = end
	}
}

// doubledLineEnd matches a Windows line ending that was converted twice.
var doubledLineEnd = regexp.MustCompile(`\r+\r\n`)

// lineFeeds replaces single carriage returns by line feeds. For YAML both are line ends (YAML 1.2,
// section 5.4), but not for kubectl.
func lineFeeds(text []byte) []byte {
	if bytes.Count(text, []byte("\r")) == bytes.Count(text, []byte("\r\n")) {
		return text
	}
	text = doubledLineEnd.ReplaceAll(text, []byte("\r\n"))
	for i, c := range text {
		if c == '\r' && (i+1 == len(text) || text[i+1] != '\n') {
			text[i] = '\n'
		}
	}
	return text
}
