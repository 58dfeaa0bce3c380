// Package agenttest runs commands in-process against a fake agent.
package agenttest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/internal/testing/golden"
)

// Serve serves an admin API until the test ends, and returns the path of its socket.
func Serve(t *testing.T, h http.Handler) string {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: h}
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { _ = s.Close() })
	return socket
}

var notInFileName = regexp.MustCompile(`[^A-Za-z0-9]+`)

// CheckGolden runs each command line against an agent that responds to /PATH with the file testdata/agent/PATH.json. It
// compares standard output, standard error and the error with a golden file in testdata.
//
// The commands run at 2000-01-01 00:00 UTC. A command that keeps running is interrupted before its next request.
func CheckGolden(t *testing.T, commands func() []*cobra.Command, lines ...string) {
	socket := Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, filepath.Join("testdata/agent", r.URL.Path+".json"))
	}))
	for _, line := range lines {
		name := notInFileName.ReplaceAllString(line, "-")
		t.Run(name, func(t *testing.T) {
			var got string
			synctest.Test(t, func(t *testing.T) { got = run(t, commands(), line, socket) })
			golden.Check(t, filepath.Join("testdata", name+".golden"), got)
		})
	}
}

func run(t *testing.T, commands []*cobra.Command, line, socket string) string {
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond) // the fake clock does not advance during I/O
	defer cancel()
	var stdout, stderr strings.Builder
	root := &cobra.Command{Use: "fingerpost", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(commands...)
	root.SetArgs(append(strings.Fields(line), "--admin-socket", socket))
	root.SetOut(&stdout)
	root.SetErr(&stderr)
	err := root.ExecuteContext(ctx)
	transcript := fmt.Sprintf("$ fingerpost %s\n%s", line, &stdout)
	if stderr.Len() > 0 {
		transcript += "--- stderr\n" + stderr.String()
	}
	if err != nil {
		transcript += fmt.Sprintf("--- error\n%v\n", err)
	}
	return transcript
}
