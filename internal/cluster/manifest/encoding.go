package manifest

import (
	"bytes"
	"errors"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

// byteOrderMark is a byte-order mark in UTF-8.
const byteOrderMark = "\ufeff"

// encodings lists the signatures that identify an encoding: a byte-order mark, or the zero bytes around an ASCII
// character (YAML 1.2, section 5.2). x matches any nonzero byte.
var encodings = []struct {
	first string
	encoding.Encoding
	width int // code unit size in bytes
}{
	{"\xff\xfe\x00\x00", utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM), 4},
	{"\x00\x00\xfe\xff", utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM), 4},
	{"\xff\xfe", unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), 2},
	{"\xfe\xff", unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM), 2},
	{"x\x00\x00\x00", utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM), 4},
	{"\x00\x00\x00x", utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM), 4},
	{"x\x00", unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), 2},
	{"\x00x", unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM), 2},
}

func hasPattern(data []byte, first string) bool {
	if len(data) < len(first) {
		return false
	}
	for i := range len(first) {
		if data[i] != first[i] && (first[i] != 'x' || data[i] == 0) {
			return false
		}
	}
	return true
}

var (
	errNotText   = errors.New("not a text file")
	errTruncated = errors.New("the file is truncated in the middle of a character")
)

// decode converts UTF-16 and UTF-32 to UTF-8, and leaves other encodings unchanged. The encoding can change within a
// file: PowerShell's >> appends UTF-16 to any file, and cat and copy /b concatenate files without conversion.
// Byte-order marks are preserved as U+FEFF.
func decode(data []byte) ([]byte, error) {
	var out []byte
next:
	for len(data) > 0 {
		for _, e := range encodings {
			if !hasPattern(data, e.first) {
				continue
			}
			n := wideTextEnd(data, e.width)
			text, err := e.NewDecoder().Bytes(data[:n-n%e.width])
			switch {
			case err != nil || bytes.IndexByte(text, 0) >= 0:
				return nil, errNotText
			case n%e.width != 0:
				return nil, errTruncated
			}
			out, data = append(out, text...), data[n:]
			continue next
		}
		n := utf8End(data)
		if n == len(data) && out == nil {
			out = data // most files
		} else {
			out = append(out, data[:n]...)
		}
		data = data[n:]
	}
	if bytes.IndexByte(out, 0) >= 0 {
		return nil, errNotText
	}
	return out, nil
}

// utf8End returns the offset at which the text switches to UTF-16: a byte-order mark, or a character whose second byte
// is zero.
func utf8End(data []byte) int {
	end := len(data)
	for _, m := range []string{"\xff\xfe", "\xfe\xff"} {
		if i := bytes.Index(data[:end], []byte(m)); i > 0 {
			end = i
		}
	}
	if i := bytes.IndexByte(data[:end], 0); i > 1 {
		end = i - 1
	}
	return end
}

// asciiRun is the number of consecutive ASCII bytes that marks a switch from UTF-16 to UTF-8. In UTF-16 these bytes
// would be rare Chinese characters.
const asciiRun = 32

// wideTextEnd returns the offset at which a text with the given code unit width switches to UTF-8.
func wideTextEnd(data []byte, width int) int {
	run := 0
	for i, c := range data {
		if c < '\t' || c > '~' {
			run = 0
			continue
		}
		if run++; run < asciiRun {
			continue
		}
		start := i + 1 - run
		if bytes.HasSuffix(data[:start], []byte(byteOrderMark)) {
			return start - len(byteOrderMark)
		}
		return (start + width - 1) / width * width // the last code unit may end with an ASCII byte
	}
	return len(data)
}
