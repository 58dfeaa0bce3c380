package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

var (
	// invocation matches the binary in command position, and captures the rest of the line.
	invocation = regexp.MustCompile(`(?:^|[|;]|&&|\$\(| -- )\s*(?:\w+=\S* +)*(?:sudo |kubectl[ -]|\S*/)?fingerpost( \S.*|$)`)
	// shellWord matches the next word of a command, unless it is a comment, a redirection or an operator.
	shellWord = regexp.MustCompile(`^ +((?:"[^"]*"|'[^']*'|<[\w-]+>|\S*\w\|\w|[^\s|;&<>()#"'])+)`)
)

// invocations returns the arguments of each fingerpost command in a line of shell.
func invocations(line string) [][]string {
	var all [][]string
	for line = strings.TrimSpace(line); !strings.HasPrefix(line, "#"); {
		match := invocation.FindStringSubmatch(line)
		if match == nil {
			break
		}
		args := []string{}
		line = strings.Replace(match[1], " 2>", " >", 1)
		for word := shellWord.FindStringSubmatch(line); word != nil; word = shellWord.FindStringSubmatch(line) {
			args, line = append(args, strings.Trim(word[1], `"'`)), line[len(word[0]):]
		}
		all, line = append(all, args), strings.TrimSpace(line)
	}
	return all
}

// checkSpelling returns an error if args use a command or flag that is unknown or hidden. It does not validate values,
// which may be placeholders.
func checkSpelling(args []string) error {
	cmd, rest, err := newRoot("fingerpost").Find(args)
	if err != nil {
		return err
	}
	for c := cmd; c != nil; c = c.Parent() {
		if c.Hidden {
			return fmt.Errorf("command %q is hidden", c.CommandPath())
		}
	}
	cmd.InitDefaultHelpFlag()
	err = cmd.Flags().ParseAll(rest, func(f *pflag.Flag, _ string) error {
		if f.Hidden {
			return fmt.Errorf("flag --%s is hidden", f.Name)
		}
		return nil
	})
	// Upper-case words such as COMMAND are placeholders.
	if word := cmd.Flags().Arg(0); cmd.HasAvailableSubCommands() && word != strings.ToUpper(word) {
		err = errors.Join(err, fmt.Errorf("unknown command %q for %q", word, cmd.CommandPath()))
	}
	return err
}

// fencedCommands returns the lines of a page's fenced code blocks, with continuation lines joined. Of a block with
// "$ " prompts it returns only the commands, since the other lines are output.
func fencedCommands(page string) []string {
	var all, block []string
	inBlock := false
	for line := range strings.Lines(strings.ReplaceAll(page, "\\\n", " ")) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "```") {
			block = append(block, line)
			continue
		}
		hasPrompts := slices.ContainsFunc(block, func(l string) bool { return strings.HasPrefix(l, "$ ") })
		for _, l := range block {
			if command, ok := strings.CutPrefix(l, "$ "); inBlock && ok == hasPrompts {
				all = append(all, command)
			}
		}
		block, inBlock = nil, !inBlock
	}
	return all
}

func TestInvocations(t *testing.T) {
	for line, want := range map[string]string{
		`kubectl fingerpost top -n shop  # comment`:            "[[top -n shop]]",
		`cat a | fingerpost inject -f - | kubectl apply -f -`:  "[[inject -f -]]",
		`fingerpost check && bin/fingerpost test 2>&1`:         "[[check] [test]]",
		`A="$(fingerpost bootstrap --format grpc)" ./app`:      "[[bootstrap --format grpc]]",
		`kubectl -n fingerpost exec POD -- /fingerpost status`: "[[status]]",
		`A=b fingerpost agent --node-name "$N" > log`:          "[[agent --node-name $N]]",
		`helm install fingerpost ./chart -n fingerpost`:        "[]",
		`fingerpost   3   3`:                                   "[]",
		`# fingerpost owners`:                                  "[]",
	} {
		if got := fmt.Sprint(invocations(line)); got != want {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
}

func TestCheckSpelling(t *testing.T) {
	for line, isValid := range map[string]bool{
		"":                            true,
		"COMMAND --help":              true,
		"calls cart --days N -A":      true,
		"uninstall cluster --dry-run": true,
		"uninstall --cluster":         false,
		"policy shadow shop":          false,
		"top --once":                  false,
		"top --no-such-flag":          false,
		"check --node":                false,
		"explain node":                false,
		"stats":                       false,
	} {
		if err := checkSpelling(strings.Fields(line)); (err == nil) != isValid {
			t.Errorf("%q: got %v", line, err)
		}
	}
}

func TestDocsUseCurrentSpellings(t *testing.T) {
	pages := []string{"../../README.md"}
	err := filepath.WalkDir("../../docs", func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".md" {
			pages = append(pages, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for _, path := range pages {
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range fencedCommands(string(page)) {
			for _, args := range invocations(line) {
				checked++
				if err := checkSpelling(args); err != nil {
					t.Errorf("%s: %s: %v", path, line, err)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("found no commands in the docs")
	}
}
