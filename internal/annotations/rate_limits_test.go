package annotations

import (
	"fmt"
	"strings"
	"testing"
)

func TestRateLimitsAreSortedByPrecedenceAndSkipInvalidEntries(t *testing.T) {
	for _, c := range []struct{ text, want, ignored string }{
		{"100/s", "* 100/s", ""},
		{" \r\n* * 5/m,\n", "* 5/m", ""},
		{
			"9/s, ops/* unlimited\nweb 1/s, web a.A/* 2/s, * /a.A/Get 3/s, ops/cli a.A/Get 4/s",
			"ops/cli a.A/Get 4/s * a.A/Get 3/s shop/web a.A/* 2/s shop/web 1/s ops/* unlimited * 9/s", "",
		},
		{"a 1/sec, b 2/second, c 3/min, d 4/minute", "shop/a 1/s shop/b 2/s shop/c 3/m shop/d 4/m", ""},
		{"100/sec 10/min", "", `missing separator after "100/sec"`},
		{"", "", ""},
		{"unlimited", "", ""},
		{"9/s, web 5", "* 9/s", `"web 5" is ignored: invalid rate`},
		{"web 5, 9/s", "* 9/s", `"web 5" is ignored: invalid rate`},
		{"batch 10,500/m", "", "without commas or spaces"},
		{"10 500/m", "", "without commas or spaces"},
		{"batch\n10/s", "", "the rate of the previous entry"},
		{"batch a.A/Get, 10/s, web 2/s", "shop/web 2/s", "the rate of the previous entry"},
		{"9/s, ops/* unlimite", "* 9/s", `"ops/* unlimite" is ignored`},
		{"# defaults\n9/s // was 3/s, 4/s\nweb 2/s", "shop/web 2/s", "comments are not supported"},
		{"web 1/s,200/s", "shop/web 1/s * 200/s", ""},
		{"# batch 1/s, web 2/s", "", "comments are not supported"},
		{"web 2/s # was 3/s, 4/s", "", "comments are not supported"},
		{"100/s 10/m", "", `missing separator after "100/s"`},
		{"100/s; batch 10/s", "", `missing separator after "100/s"`},
		{"shop/10 5/s", "shop/10 5/s", ""},
		{"0/s", "", "invalid rate"},
		{"1000001/s", "", "invalid rate"},
		{"5/h", "", "invalid rate"},
		{"a.A/Get 5/s", "", `write "* a.A/Get 5/s"`},
		{"spiffe://cluster.local/ns/shop/sa/web 5/s", "", "name its service account"},
		{"10.0.0.1 5/s", "", "name its service account"},
		{"*/web 5/s", "", "invalid caller"},
		{`we"b 5/s`, "", "invalid caller"},
		{"web Get 5/s", "", "invalid method"},
		{"web 5/s ads 6/s", "", "between entries"},
		{"web 5/s, shop/web 6/s", "shop/web 5/s", "an earlier entry"},
		{strings.Repeat("a", MaxRateLimitsBytes) + " 5/s", "", "longer than"},
	} {
		var bad ignored
		got := fmt.Sprint(parseRateLimits(c.text, "shop", &bad))
		if got != "["+c.want+"]" || !strings.Contains(Join(bad), c.ignored) || (bad == nil) != (c.ignored == "") {
			t.Errorf("%.80q: got %s and %q, want [%s] and %q", c.text, got, bad, c.want, c.ignored)
		}
	}
}

func TestRateLimitsBeyondTheMaximumAreIgnored(t *testing.T) {
	var text string
	for i := range MaxRateLimits + 1 {
		text += fmt.Sprintf("web-%d 1/s,", i)
	}
	var bad ignored
	if got := parseRateLimits(text, "shop", &bad); len(got) != MaxRateLimits || len(bad) != 1 {
		t.Errorf("got %d limits and %q", len(got), bad)
	}
}

func TestThousandsSeparatorGetsOneWarningThatStartsWithItsEffect(t *testing.T) {
	for _, entry := range []string{"1,000/s", "batch 1,000,000/m"} {
		var bad ignored
		got := parseRateLimits("web 5/s,"+entry, "shop", &bad)
		want := fmt.Sprintf("annotation %s: %q is ignored: "+
			"invalid rate: must be N/s or N/m, without commas or spaces, such as 10500/m", RateLimits, entry)
		if len(got) != 1 || len(bad) != 1 || bad[0] != want {
			t.Errorf("got %v and %q, want only %q", got, bad, want)
		}
	}
}
