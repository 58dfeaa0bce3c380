//go:build integration

package compat_test

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

func TestReleasedCommandsAndFlagsAreAccepted(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: skipping a test that builds the binary")
	}
	flagsOf := byCommand(released(t, "flags.txt", func() []string {
		// The help omits the commands that the CLI runs in pods, whose image can be of another release.
		commands := []string{"fingerpost", "fingerpost admin-request", "fingerpost test client", "fingerpost test server"}
		return listFlags(t, harness.Release(t, tools.LatestRelease), commands)
	}))
	program := harness.Fingerpost(t)
	for command, flags := range flagsOf {
		// Each boolean flag runs alone: if it needed a value, it would consume the next flag without an error.
		withValue := slices.DeleteFunc(slices.Clone(flags), func(f string) bool { return !strings.Contains(f, "=") })
		runs := [][]string{withValue}
		for _, boolean := range without(flags, append([]string{"--help"}, withValue...)) {
			runs = append(runs, []string{boolean})
		}
		for _, args := range runs {
			if text, err := help(t, program, command, args...); err != nil {
				t.Error(err)
			} else if !isHelpOf(text, command) {
				t.Errorf("the command %q was removed", command)
			}
		}
	}
}

// byCommand groups lines such as "fingerpost top --by=1" by their command.
func byCommand(lines []string) map[string][]string {
	flags := map[string][]string{}
	for _, line := range lines {
		command, flag, _ := strings.Cut(line, " -")
		flags[command] = append(flags[command], "-"+flag)
	}
	return flags
}

// help makes a command parse the flags and print its help, without running.
func help(t *testing.T, program, command string, flags ...string) (string, error) {
	return output(t, program, slices.Concat(strings.Fields(command)[1:], []string{"--help"}, flags)...)
}

// isHelpOf distinguishes a command's help from its parent's, which cobra prints for an unknown command.
func isHelpOf(text, command string) bool { return strings.Contains(text, "Usage:\n  "+command+" ") }

var (
	flagLine    = regexp.MustCompile(`(?m)^  (?:(-\w),|   ) (--[a-z0-9-]+)(?: (\S+))?  `)
	commandLine = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) +[A-Z]`)
	// sampleValues has a valid value for the flag types that do not accept 1, or that accept more than integers.
	sampleValues = map[string]string{"duration": "1s", "float": "0.5", "string": "x", "strings": "x"}
)

// listFlags returns a command line for each flag and shorthand of the commands, and of their subcommands.
func listFlags(t *testing.T, program string, commands []string) (lines []string) {
	for i := 0; i < len(commands); i++ {
		command := commands[i]
		text, err := help(t, program, command)
		must(t, err)
		_, usage, _ := strings.Cut(text, "Usage:\n")
		lines = append(lines, command+" --help") // some commands have no other flag
		for _, m := range flagLine.FindAllStringSubmatch(usage, -1) {
			value := ""
			if m[3] != "" {
				value = "=" + cmp.Or(sampleValues[m[3]], "1")
			}
			for _, name := range without(m[1:3], []string{"", "-h"}) {
				lines = append(lines, command+" "+name+value)
			}
		}
		for _, m := range commandLine.FindAllStringSubmatch(usage, -1) {
			if sub := command + " " + m[1]; !slices.Contains(commands, sub) {
				commands = append(commands, sub)
			}
		}
	}
	return lines
}
