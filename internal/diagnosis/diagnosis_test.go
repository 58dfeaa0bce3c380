package diagnosis_test

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

func TestEveryKindIsComplete(t *testing.T) {
	severities := []diagnosis.Severity{diagnosis.Note, diagnosis.Warning, diagnosis.Failure}
	codes, headlines := map[string]bool{}, map[string]bool{}
	for _, k := range diagnosis.Catalog {
		if !regexp.MustCompile(`^[a-z]+(-[a-z]+)+$`).MatchString(k.Code) || codes[k.Code] {
			t.Errorf("invalid or duplicate code %q", k.Code)
		}
		if k.Headline == "" || !unicode.IsUpper(rune(k.Headline[0])) || headlines[k.Headline] {
			t.Errorf("%s: invalid or duplicate headline %q", k.Code, k.Headline)
		}
		if !slices.Contains(severities, k.Severity) || k.Scope == "" || k.Remedy == "" || k.Docs == "" {
			t.Errorf("incomplete kind: %+v", k)
		}
		codes[k.Code] = true
		headlines[k.Headline] = true
	}
}

func pod(namespace, workload, name string) diagnosis.Subject {
	return diagnosis.Subject{Namespace: namespace, Workload: "Deployment/" + workload, Pod: name}
}

func texts(problems []diagnosis.Problem) (all []string) {
	for _, p := range problems {
		all = append(all, p.Text())
	}
	return all
}

func TestMergeCombinesEqualProblemsAndPutsFailuresFirst(t *testing.T) {
	headless := diagnosis.HeadlessService.Raise("headless").To("shop/cart")
	stale := diagnosis.SourceStale.Raise("stale").Quoting("timeout")
	got := texts(diagnosis.Merge(slices.Concat(
		diagnosis.OnNode("n2", []diagnosis.Problem{headless.For(pod("shop", "web", "web-b")), stale}),
		diagnosis.OnNode("n1", []diagnosis.Problem{
			headless.For(pod("shop", "web", "web-a"), pod("shop", "ads", "ads-a")),
			stale,
			stale.Quoting("forbidden"),
			diagnosis.RedirectionFailed.Raise("off").For(pod("shop", "web", "web-a")),
		}))))
	want := []string{
		"n1: off; affects shop/web-a",
		"n1: stale: forbidden",
		"n1, n2: stale: timeout",
		"shop/ads-a, shop/Deployment/web: headless",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestProblemOfANewerAgentIsPrinted(t *testing.T) {
	var p diagnosis.Problem
	const body = `{"code": "new-thing", "severity": "alarm", "detail": "it broke", "remedy": "repair it", "more": 1}`
	if err := json.Unmarshal([]byte(body), &p); err != nil {
		t.Fatal(err)
	}
	if p.String() != "alarm[new-thing]: it broke; repair it" || !p.NeedsAttention() || p.IsFailure() || p.Label() != "new-thing" {
		t.Errorf("got %q for %+v", p, p)
	}
}

func TestRestrictRevealsNothingOfOtherNamespaces(t *testing.T) {
	port := diagnosis.PortUnmarked.Raise("unmarked").Advising("secret remedy")
	port.Command = "secret command"
	problems := []diagnosis.Problem{
		diagnosis.SourceStale.Raise("secret node problem"),
		diagnosis.ConfigRejected.Raise("rejected").Quoting("secret/route").For(pod("shop", "web", "web-a"), pod("secret", "x", "x-a")),
		diagnosis.ClientSlow.Raise("secret client").For(pod("secret", "x", "x-a")),
		port.To("bank/pay").For(pod("shop", "web", "web-a")),
		diagnosis.HeadlessService.Raise("headless").To("shop/cart").For(pod("secret", "x", "x-a"), pod("secret", "y", "y-a")),
		diagnosis.HeadlessService.Raise("secret Service").To("secret/db").For(pod("secret", "x", "x-a")),
	}
	visible := diagnosis.Restrict(problems, "shop")
	want := []string{"shop/web-a: rejected", "shop/web-a: unmarked", "another namespace: headless"}
	if got := texts(visible); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if body, _ := json.Marshal(visible); strings.Contains(string(body), "secret") {
		t.Errorf("revealed another namespace: %s", body)
	}
}
