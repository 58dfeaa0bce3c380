package routetable_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// Inside a gRPC path, an expression matches the same names as on its own.
func TestAnchoredExpressionsMatchInsideAPath(t *testing.T) {
	names := []string{"Say", "SayHello", "say", "Get", "GetAll", "A", "z", "E"}
	for _, re := range []string{
		`^Sa.*$`, `^Say`, `Say$`, `^Say$|^Get$`, `^(Say|Get)$`, `(^Say|^Get).*`, `.*(All$|Hello$)`, `\ASay\z`, `(?i)^say$`,
		`(?m)^Say$`, `^^Say$$`, `^?Say`, `(^Say$)?`, `[^S]..`, `[$^A]`, `[]^A]`, `[[:upper:]^]`, `\^?Say\$?`, `\p{^Greek}`,
		`\QSay`, `^\QSay\E$`, `\Q^\E?Say`, `^$|z`, `^\bSay\b$`, `[A[:]`,
	} {
		for _, in := range []nodecache.RouteMatch{{Service: re}, {Method: re}} {
			in.MethodType = nodecache.MatchRegex
			m, err := routetable.Normalize(&in)
			if err != nil {
				t.Errorf("%s: %v", re, err)
				continue
			}
			path, _ := routetable.GRPCPath(m)
			alone, inside := regexp.MustCompile(re), regexp.MustCompile("^(?:"+path+")$")
			alone.Longest()
			for _, name := range names {
				if want := alone.FindString(name) == name; inside.MatchString("/"+name+"/"+name) != want {
					t.Errorf("%s became %s, whose result for %s is not %t", re, path, name, want)
				}
			}
		}
	}
}

func TestUnusableExpressionsAreWidened(t *testing.T) {
	for _, c := range []struct{ re, want, says string }{
		{`Get(?!All).*`, `Get.*`, "use RE2 syntax"},
		{`^shop\.v1(?=x)`, `shop\.v1.*`, "use RE2 syntax"},
		{`Gets?(?!All)`, `Get.*`, "use RE2 syntax"},
		{`Get(?!All|One)`, `Get.*`, "use RE2 syntax"},
		{`Get(?!All)|Put`, `.*`, "use RE2 syntax"},
		{`Get[(](?!All)|Put`, `.*`, "use RE2 syntax"},
		{`(?i)get(`, `.*`, "missing closing )"},
		{`*`, `.*`, "missing argument"},
		{`Get\x{100}`, `Get.*`, "not supported"},
		{`/\p{Digit}+`, `/.*`, `RE2 has no class \p{Digit}`},
		{`Get[\pl]`, `Get.*`, `RE2 has no class \pl`},
		{`Get\400`, `Get.*`, `the maximum is \377`},
		{`Get[\xe9-ü]`, `Get.*`, "invalid character class range"},
		{`Get((a{40}){0}){30}`, `Get.*`, "more than 1000"},
		{`Gets*\Q\E*`, `Get.*`, "invalid nested repetition"},
		{`Get.{1000}`, `Get.*`, "too complex"},
		{`.*^Say`, `.*`, "only at the start and end"},
		{`Say$.*`, `Say.*`, "only at the start and end"},
		{`(^Say)+`, `.*`, "only at the start and end"},
	} {
		m, err := routetable.Normalize(&nodecache.RouteMatch{Method: c.re, MethodType: nodecache.MatchRegex})
		if m.Method != c.want || err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %s, %v; want %s and %q", c.re, m.Method, err, c.want, c.says)
		}
	}
}

func TestExpressionsForGRPCUseOnlyPortableSyntax(t *testing.T) {
	for re, want := range map[string]string{
		`(?i)[.-世]`:          `[\.-\x7f]`,
		`{*`:                 `\{*`,
		`/v[0-9]+/.*`:        `/v[0-9]+/.*`,
		`(?<a>x)(?P<a>\pN+)`: `(x)([0-9]+)`,
		`[\p{Kawi}a]|\p{Lu}`: `[A-Za]`,
	} {
		if got := routetable.ForGRPC(re); got != want {
			t.Errorf("%s became %s, want %s", re, got, want)
		}
	}
}
