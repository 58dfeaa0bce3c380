package routetable

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
)

// Go's parser accepts more than the RE2 in Envoy, and gRPC libraries have older versions and ports of RE2.

// escape matches an escape sequence, as far as the dialects differ in it.
var escape = regexp.MustCompile(`(?s)\\(?:[pP]\{[^}]*\}|[pP].|x\{|[0-7]{3}|.)`)

// classPart matches an escape, a named class, or what only looks like the start of one.
var classPart = regexp.MustCompile(`(?s)\\.|\[:(?:\^?[a-z]+:\])?`)

// escapeClass escapes a literal [: inside a class. It would start a name if :] followed anywhere in a gRPC path.
func escapeClass(class string) string {
	return "[" + classPart.ReplaceAllStringFunc(class[1:], func(part string) string {
		if part == "[:" {
			return `[\:`
		}
		return part
	})
}

// checkDialect returns an error if a supported Envoy rejects an expression, alone or inside a gRPC path.
func checkDialect(re string) error {
	// Envoy 1.40 reads each byte as a character. The added text stands for the rest of a path, and its nesting.
	for _, text := range []string{re, bytesAsCharacters(re)} {
		tree, err := syntax.Parse("(((("+text+")))):]", syntax.Perl)
		if err != nil {
			return err
		}
		const repeatLimit = 1000
		if !repeatsAtMost(tree, repeatLimit) {
			return fmt.Errorf("nested counts multiply to more than %d", repeatLimit)
		}
	}
	for _, e := range escape.FindAllString(re, -1) {
		isOctal := len(e) == len(`\400`) && e[1] >= '0' && e[1] <= '7'
		switch {
		case e == `\x{`:
			return errors.New(`escapes such as \x{e9} are not supported`)
		case isOctal && e > `\377`:
			return fmt.Errorf(`the escape %s is not supported; the maximum is \377`, e)
		case (e[1] == 'p' || e[1] == 'P') && !isRE2Class(strings.Trim(e[2:], "{^}")):
			return fmt.Errorf(`RE2 has no class %s; use a name such as \p{Nd}, \p{Greek} or [[:digit:]]`, e)
		}
	}
	return nil
}

func bytesAsCharacters(text string) string {
	characters := make([]rune, len(text))
	for i := range characters {
		characters[i] = rune(text[i])
	}
	return string(characters)
}

// repeatsAtMost reports whether no product of nested counts exceeds the limit. Unlike Go, RE2 also checks inside {0}.
func repeatsAtMost(re *syntax.Regexp, limit int) bool {
	if re.Op == syntax.OpRepeat {
		limit /= max(re.Min, re.Max, 1)
	}
	for _, sub := range re.Sub {
		if !repeatsAtMost(sub, limit) {
			return false
		}
	}
	return limit > 0
}

// isRE2Class reports whether RE2 has a Unicode class. Go also accepts aliases, and ignores case.
func isRE2Class(name string) bool {
	isCategory := unicode.Categories[name] != nil && name != "LC" && name != "Cn"
	isScript := unicode.Scripts[name] != nil && !scriptsUnknownToRE2[name]
	return isCategory || isScript || name == "Any"
}

// scriptsUnknownToRE2 has the scripts of Unicode 16 and 17, which Go knows and Envoy rejects.
// TestEnvoyAcceptsGeneratedRoutes tries every script, so it finds those that a later Go adds.
var scriptsUnknownToRE2 = map[string]bool{
	"Beria_Erfe": true, "Garay": true, "Gurung_Khema": true, "Kirat_Rai": true, "Ol_Onal": true, "Sidetic": true,
	"Sunuwar": true, "Tai_Yo": true, "Todhri": true, "Tolong_Siki": true, "Tulu_Tigalari": true,
}

// hasUnportableSyntax reports whether an expression may have Unicode, a named group or a literal {.
var hasUnportableSyntax = regexp.MustCompile(`[^[:ascii:]]|\\[pP]|\(\?P?<|\{\D`).MatchString

// ForGRPC returns a valid expression in a form that all gRPC libraries accept. They know different Unicode classes, and
// some reject named groups. grpc-java also rejects {*, and loops forever when it ignores the case of some letters. The
// result matches the same ASCII values, and gRPC allows no others in paths and metadata.
func ForGRPC(re string) string {
	if !hasUnportableSyntax(re) {
		return re
	}
	tree, err := syntax.Parse(re, syntax.Perl)
	if err != nil {
		return re
	}
	simplifyForGRPC(tree)
	return tree.String()
}

// simplifyForGRPC removes the names of groups, and restricts literals and classes to ASCII.
func simplifyForGRPC(re *syntax.Regexp) {
	re.Name = ""
	if re.Op == syntax.OpLiteral && slices.Max(re.Rune) > unicode.MaxASCII {
		*re = syntax.Regexp{Op: syntax.OpNoMatch}
	}
	if re.Op == syntax.OpCharClass {
		var ascii []rune
		for i := 0; i < len(re.Rune) && re.Rune[i] <= unicode.MaxASCII; i += 2 {
			ascii = append(ascii, re.Rune[i], min(re.Rune[i+1], unicode.MaxASCII))
		}
		re.Rune = ascii
	}
	for _, sub := range re.Sub {
		simplifyForGRPC(sub)
	}
}
