// Package shell builds the commands that messages suggest. Administrators paste them into a shell, while their
// arguments come from objects and clients of any namespace. A test rejects commands that are built in another way.
package shell

import (
	"fmt"
	"regexp"
	"strings"
)

// Command returns a command line for a POSIX shell. The format must be a constant, whose words are separated by spaces.
// Each %s in it stands for the next argument; there are no other verbs, and extra or missing arguments cause a panic.
//
// A word with an argument remains one word, and is quoted if necessary. If the argument is a []string, the word is
// repeated for each element. Words without an argument are copied, so they can be operators.
//
// An argument never becomes a flag. If it would start its word with a dash, it is joined to a preceding flag with "=",
// or else gets the prefix "./", which leaves a path unchanged and is invalid in the name of an object.
func Command(format string, args ...any) string {
	if strings.Count(format, "%s") != len(args) {
		panic(fmt.Sprintf("command %q has %d arguments", format, len(args)))
	}
	var words []string
	for pattern := range strings.SplitSeq(format, " ") {
		n := strings.Count(pattern, "%s")
		if n == 0 {
			words = append(words, pattern)
			continue
		}
		for _, word := range expand(pattern, args[:n]) {
			last := len(words) - 1
			switch {
			case !strings.HasPrefix(word, "-") || strings.HasPrefix(pattern, "-"):
				words = append(words, quote(word))
			case last >= 0 && flagWithoutValue.MatchString(words[last]):
				words[last] += "=" + quote(word)
			default:
				words = append(words, quote("./"+word))
			}
		}
		args = args[n:]
	}
	return strings.Join(words, " ")
}

// expand returns the unquoted words for one word of a format.
func expand(pattern string, args []any) []string {
	texts := strings.Split(pattern, "%s")
	words := []string{texts[0]}
	for i, arg := range args {
		values, isList := arg.([]string)
		if !isList {
			values = []string{fmt.Sprint(arg)}
		}
		var longer []string
		for _, word := range words {
			for _, value := range values {
				longer = append(longer, word+value+texts[i+1])
			}
		}
		words = longer
	}
	return words
}

var (
	flagWithoutValue = regexp.MustCompile(`^--?\w[\w-]*$`)
	// plainWord excludes a leading "=", which zsh expands.
	plainWord = regexp.MustCompile(`^[\w@%+:,./-][\w@%+=:,./-]*$`)
)

func quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
