package manifest

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxSize limits the size of a decompressed file, in bytes.
const MaxSize = 256 << 20

const byteOrderMark = "\ufeff"

// Text returns the content of a file as UTF-8. The file must be in UTF-8, or in UTF-16 with a byte-order mark, and is
// decompressed if its name ends in .gz. Text removes byte-order marks at the start of a line, and keeps line endings.
func Text(name string, data []byte) ([]byte, error) {
	if strings.EqualFold(path.Ext(name), ".gz") {
		var err error
		data, err = gunzip(data)
		if err != nil {
			return nil, err
		}
	}
	if len(data) > MaxSize {
		return nil, fmt.Errorf("file is larger than %d MiB", MaxSize>>20)
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil {
		return nil, err
	}
	if err := checkUTF16(data, text); err != nil {
		return nil, err
	}
	if err := checkText(text); err != nil {
		return nil, err
	}
	// Each document can start with a byte-order mark (YAML 1.2, section 9.1.1), but the parsers allow only the first.
	return bytes.ReplaceAll(text, []byte("\n"+byteOrderMark), []byte("\n")), nil
}

func gunzip(data []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(data))
	if errors.Is(err, gzip.ErrHeader) {
		return nil, errors.New("the file is not gzip-compressed: remove .gz from its name")
	}
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(r, MaxSize+1))
	}
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF):
		return nil, errors.New("the gzip file is truncated")
	case err != nil:
		return nil, fmt.Errorf("the gzip file is corrupt: %w", err)
	}
	return data, nil
}

// checkUTF16 returns an error if data starts like UTF-16, but text is not what its author wrote. The decoder never
// fails: it replaces invalid input with U+FFFD, and reads any pair of ASCII bytes as a character.
func checkUTF16(data, text []byte) error {
	var order unicode.Endianness
	switch {
	case bytes.HasPrefix(data, []byte("\xff\xfe\x00\x00")), bytes.HasPrefix(data, []byte("\x00\x00\xfe\xff")):
		return errors.New("UTF-32 is not supported: save the file as UTF-8")
	case bytes.HasPrefix(data, []byte("\xff\xfe")):
		order = unicode.LittleEndian
	case bytes.HasPrefix(data, []byte("\xfe\xff")):
		order = unicode.BigEndian
	default:
		return nil
	}
	// In UTF-16, these field names would have zero bytes between their letters.
	hasUTF8 := bytes.Contains(data, []byte("apiVersion")) || bytes.Contains(data, []byte("metadata"))
	// Every line of a manifest has indentation or punctuation.
	lastLine := text[bytes.LastIndexByte(text, '\n')+1:]
	isGarbled := utf8.RuneCount(lastLine) > 1 && !bytes.ContainsFunc(lastLine, isASCII)
	if hasUTF8 || isGarbled {
		return errors.New("the file starts in UTF-16 and continues in another encoding: " +
			"convert each part to UTF-8 before joining them")
	}
	encoded, err := unicode.UTF16(order, unicode.IgnoreBOM).NewEncoder().Bytes(text)
	if err != nil || !bytes.Equal(encoded, data[2:]) {
		return fmt.Errorf("line %d: invalid UTF-16: the file is truncated or corrupt",
			lineAt(text, max(0, bytes.IndexRune(text, utf8.RuneError))))
	}
	return nil
}

func isASCII(r rune) bool { return r < utf8.RuneSelf }

// checkText returns the reason why text is not plain UTF-8 text, or nil.
func checkText(text []byte) error {
	mediaType, _, _ := strings.Cut(http.DetectContentType(text), ";")
	switch mediaType {
	case "application/x-gzip":
		return errors.New("the input is gzip-compressed: decompress it, or pass a file whose name ends in .gz")
	case "application/zip":
		return errors.New("zip archives are not supported: extract the file first")
	case "text/html":
		return errors.New("found an HTML page: use the URL of the raw file")
	}
	if at := bytes.Index(text, []byte("\n==== START logs for container ")); at >= 0 {
		return fmt.Errorf("line %d: found container logs: run kubectl cluster-info dump with --output-directory",
			lineAt(text, at+1))
	}
	if at := bytes.IndexByte(text, 0); at >= 0 {
		return fmt.Errorf("line %d: found a zero byte, as in an archive, in UTF-16 without a byte-order mark, "+
			"or in UTF-16 appended to UTF-8: extract the file, or save it as UTF-8", lineAt(text, at))
	}
	if !utf8.Valid(text) {
		if mediaType == "application/octet-stream" {
			return errors.New("not a text file: if it is an archive, extract it first")
		}
		return notUTF8(text)
	}
	// For the YAML parsers a carriage return ends a line, but kubectl does not find a document separator after it.
	number := 0
	for line := range bytes.Lines(text) {
		number++
		line = bytes.TrimSuffix(line, []byte("\n"))
		line = bytes.TrimSuffix(line, []byte("\r"))
		if bytes.ContainsRune(line, '\r') {
			return fmt.Errorf("line %d: found a carriage return without a line feed: "+
				"save the file with LF or CRLF line endings", number)
		}
	}
	return nil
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
