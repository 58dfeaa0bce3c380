//go:build integration

package module_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"golang.org/x/net/http2/hpack"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

var fuzzTime = flag.Duration("fuzz-module", 0, "fuzz the module for this long, in place of a fixed number of runs")

// TestParsersSurviveFuzzing runs fuzz/fuzz.c with libFuzzer, ASan and UBSan.
func TestParsersSurviveFuzzing(t *testing.T) {
	dir := t.TempDir()
	fuzzer := filepath.Join(dir, "fuzzer")
	sources, err := filepath.Glob("*/*.c")
	if err != nil {
		t.Fatal(err)
	}
	sources = slices.DeleteFunc(sources, func(name string) bool { return name == "src/timer.c" || name == "src/lease.c" })
	flags := []string{"@compile_flags.txt", "-g", "-O1", "-fsanitize=fuzzer,address,undefined", "-fno-sanitize-recover=all", "-o", fuzzer}
	if out, err := exec.CommandContext(t.Context(), rig.Program(t, "clang-22"), append(flags, sources...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	limit := "-runs=40000"
	if *fuzzTime > 0 {
		limit = fmt.Sprint("-max_total_time=", int(fuzzTime.Seconds()))
	}
	run := exec.CommandContext(t.Context(), fuzzer, limit, fmt.Sprint("-seed=", 1+testseed.Offset()), "-max_len=768", "-len_control=10",
		"-dict="+writeDictionary(t, dir), "-artifact_prefix="+t.ArtifactDir()+"/")
	out, err := run.CombinedOutput()
	if err != nil {
		t.Fatalf("%v; run with -artifacts to keep the input\n%s", err, out[max(len(out)-8000, 0):])
	}
	t.Logf("%s", regexp.MustCompile(`#\d+\s+DONE.*`).Find(out))
}

// writeDictionary returns a file with the strings that the fuzzer would hardly find.
func writeDictionary(t *testing.T, dir string) string {
	const identityHeader = "x-forwarded-client-cert"
	var entries []byte
	for _, word := range []string{
		identityHeader, string(hpack.AppendHuffmanString(nil, identityHeader)), " HTTP/1.1\r\n", " HTTP/1.0\n", "GET /",
	} {
		entries = append(entries, '"')
		for _, b := range []byte(word) {
			entries = fmt.Appendf(entries, `\x%02x`, b)
		}
		entries = append(entries, "\"\n"...)
	}
	file := filepath.Join(dir, "dictionary")
	if err := os.WriteFile(file, entries, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
