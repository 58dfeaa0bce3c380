package routetable

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"
)

// MaxExpressionSize is the maximum [ExpressionSize] of a regular expression in a match. It bounds the memory and CPU
// time that one expression costs every sidecar.
const MaxExpressionSize = 10_000

// token matches the parts of an RE2 expression in which ^, $, |, ( and ) are literals, and otherwise one character.
var token = regexp.MustCompile(`(?s)\\Q.*?(?:\\E|$)|\\[pP]\{[^}]*\}|\\.|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*\]|.`)

// normalize returns an expression that matches the same whole values as re, and that can be embedded in another
// expression. Anchors are redundant in a match of a whole value, but would never match inside a gRPC path, so they are
// removed if isName is set. It returns an error if a client cannot evaluate re.
func normalize(re string, isName bool) (string, error) {
	if re == "" {
		return "", fmt.Errorf("invalid regular expression %q: must not be empty", re)
	}
	tree, err := syntax.Parse(re, syntax.Perl)
	if err != nil {
		return "", fmt.Errorf("invalid regular expression %.200q: %.200s; use RE2 syntax", re, reasonOf(err))
	}
	if n := size(tree); n > MaxExpressionSize {
		return "", fmt.Errorf("regular expression %.200q is too complex: %d instructions, maximum is %d",
			re, n, MaxExpressionSize)
	}
	if isName && hasInnerAnchor(tree, true, true) {
		return "", fmt.Errorf("invalid regular expression %.200q: ^ and $ are supported only at the start and end", re)
	}
	var out strings.Builder
	for _, t := range token.FindAllString(re, -1) {
		switch {
		case strings.HasPrefix(t, `\Q`): // an unterminated quote would include the enclosing expression
			t = regexp.QuoteMeta(strings.TrimSuffix(t[2:], `\E`))
		case isName && slices.Contains([]string{"^", "$", `\A`, `\z`}, t):
			t = "(?:)"
		case strings.HasPrefix(t, "["):
			t = escapeClass(t)
		}
		out.WriteString(t)
	}
	if err := checkDialect(out.String()); err != nil {
		return "", fmt.Errorf("invalid regular expression %.200q: %.200s", re, reasonOf(err))
	}
	if out.Len() == 0 {
		return "(?:)", nil
	}
	return out.String(), nil
}

// reasonOf returns a syntax error in one line, without its prefix.
func reasonOf(err error) string {
	if e, ok := err.(*syntax.Error); ok {
		return fmt.Sprintf("%s: %q", e.Code, e.Expr)
	}
	return err.Error()
}

// hasInnerAnchor reports whether text can precede a ^ or follow a $. atStart and atEnd are set if no text can precede
// or follow re itself.
func hasInnerAnchor(re *syntax.Regexp, atStart, atEnd bool) bool {
	switch re.Op {
	case syntax.OpBeginText, syntax.OpBeginLine:
		return !atStart
	case syntax.OpEndText, syntax.OpEndLine:
		return !atEnd
	case syntax.OpStar, syntax.OpPlus, syntax.OpRepeat:
		atStart, atEnd = false, false
	case syntax.OpConcat:
		first, last := slices.IndexFunc(re.Sub, consumes), len(re.Sub)-1
		for last >= 0 && !consumes(re.Sub[last]) {
			last--
		}
		for i, sub := range re.Sub {
			if hasInnerAnchor(sub, atStart && (first < 0 || i <= first), atEnd && i >= last) {
				return true
			}
		}
		return false
	}
	return slices.ContainsFunc(re.Sub, func(sub *syntax.Regexp) bool { return hasInnerAnchor(sub, atStart, atEnd) })
}

// consumes reports whether re can match more than the empty string.
func consumes(re *syntax.Regexp) bool {
	switch re.Op {
	case syntax.OpLiteral, syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return true
	}
	return slices.ContainsFunc(re.Sub, consumes)
}

// widen returns a valid expression that matches at least what an invalid one was meant to match: any value with the
// same literal prefix.
func widen(re string) string {
	tokens := token.FindAllString(strings.TrimPrefix(re, "^"), -1)
	depth := 0
	for _, t := range tokens {
		switch {
		case t == "(":
			depth++
		case t == ")":
			depth--
		case t == "|" && depth <= 0:
			return ".*"
		}
	}
	const maxPrefix = 64
	n := 0
	for n < min(len(tokens), maxPrefix) && isOneCharacter(tokens[n]) {
		n++
	}
	if n > 0 && n < len(tokens) && strings.Contains("?*{", tokens[n]) {
		n-- // the last character is optional
	}
	return strings.Join(tokens[:n], "") + ".*"
}

// isOneCharacter reports whether a token is a dot or a literal that is common in names and paths.
var isOneCharacter = regexp.MustCompile(`^(?:[A-Za-z0-9_/.-]|\\[/.-])$`).MatchString

// ExpressionSize returns an upper bound on the number of instructions that RE2 compiles an expression to, or 0 if the
// expression is invalid.
func ExpressionSize(re string) int {
	tree, err := syntax.Parse(re, syntax.Perl)
	if err != nil {
		return 0
	}
	const overhead = 6
	return overhead + size(tree)
}

// size counts instructions without expanding repetitions. RE2 works on bytes rather than runes.
func size(re *syntax.Regexp) int {
	const anyRune = 10
	n := 0
	for _, sub := range re.Sub {
		n += size(sub)
	}
	switch re.Op {
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase != 0 {
			return foldedSize(re.Rune)
		}
		return len(string(re.Rune))
	case syntax.OpCharClass:
		if len(re.Rune) > 0 && re.Rune[len(re.Rune)-1] >= utf8.RuneSelf {
			return anyRune + len(re.Rune)
		}
		return max(1, len(re.Rune)/2)
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return anyRune
	case syntax.OpConcat:
		return n
	case syntax.OpAlternate:
		return n + len(re.Sub)
	case syntax.OpRepeat:
		return (n+1)*max(re.Min, re.Max, 1) + 1
	}
	return n + 2
}

// foldedSize is size for a literal that ignores case. Two letters also match other characters, such as the Kelvin sign.
func foldedSize(literal []rune) (n int) {
	for _, r := range literal {
		if r >= utf8.RuneSelf || strings.ContainsRune("KkSs", r) {
			n += 4
		} else {
			n++
		}
	}
	return n
}
