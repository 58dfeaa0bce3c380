package adminapi_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

func TestRestrictKeepsTheNamespacesRowsWithUnknownFields(t *testing.T) {
	for _, test := range []struct {
		name           string
		endpoint       *adminapi.Endpoint
		response, want string
	}{
		{
			"owners", adminapi.Owners,
			`[{"namespace":"shop","future":1e3},{"namespace":"shop2"},{}]`,
			`[{"namespace":"shop","future":1e3}]`,
		},
		{
			"services lose endpoints in other namespaces", adminapi.Services,
			`[{"namespace":"shop","future":1,"endpoints":[{"pod":"shop/a","future":2},{"pod":"bank/b"},{"pod":""}]},` +
				`{"namespace":"bank","endpoints":[{"pod":"shop/a"}]}]`,
			`[{"endpoints":[{"pod":"shop/a","future":2},{"pod":""}],"namespace":"shop","future":1}]`,
		},
		{
			"a proxy's identity overrides its claim", adminapi.Proxies,
			`[{"id":"shop/a","identity":{"pod":"bank/b"}},{"id":"shop/c","future":1},{"id":"shop2/d"}]`,
			`[{"id":"shop/c","future":1}]`,
		},
		{
			"paths", adminapi.Paths,
			`[{"pod":"shop/a","future":1},{"pod":""},{"pod":"bank/b"}]`,
			`[{"pod":"shop/a","future":1}]`,
		},
		{
			"decisions ignore the text", adminapi.Decisions,
			`[{"namespace":"shop","says":"reworded","cross_namespace":true},{"namespace":"bank","cross_namespace":false},` +
				`{"namespace":"shop","says":"of namespace x","cross_namespace":false}]`,
			`[{"namespace":"shop","says":"of namespace x","cross_namespace":false}]`,
		},
		{
			"decisions without cross_namespace are hidden", adminapi.Decisions,
			`[{"namespace":"shop","says":"provided by Job/a of namespace bank"},{"namespace":"shop","says":"provided by Job/b"}]`,
			`[]`,
		},
		{"no rows", adminapi.Owners, `null`, `[]`},
	} {
		t.Run(test.name, func(t *testing.T) {
			got, err := test.endpoint.Restrict([]byte(test.response), "shop")
			if err != nil || string(got) != test.want {
				t.Errorf("got %s, %v\nwant %s", got, err, test.want)
			}
		})
	}
}

func TestRestrictDropsUnknownFieldsOfCalls(t *testing.T) {
	const call = `{"caller":{"namespace":"shop"},"callee":{"namespace":"shop"},"future":"bank"}`
	for e, response := range map[*adminapi.Endpoint]string{
		adminapi.Calls:         `[{"future":"bank","rows":[` + call + `]}]`,
		adminapi.RecentCalls:   `[` + call + `]`,
		adminapi.InboundCalls:  `{"future":"bank","rows":[` + call + `]}`,
		adminapi.CallHistory:   `{"future":"bank","uses":[` + call + `]}`,
		adminapi.Pools:         `[{"future":"bank","pods":[` + call + `]}]`,
		adminapi.UnusedMethods: `{"future":"bank","methods":[` + call + `]}`,
	} {
		got, err := e.Restrict([]byte(response), "shop")
		if err != nil || strings.Contains(string(got), "bank") || !strings.Contains(string(got), "shop") {
			t.Errorf("%s: got %s, %v", e.Path, got, err)
		}
	}
}

func TestRestrictFailsForAResponseThatItCannotRead(t *testing.T) {
	for _, e := range adminapi.All() {
		if e.Restrict == nil || e.Merge == adminapi.MergeExplanation {
			continue
		}
		if got, err := e.Restrict([]byte(`["bank"]`), "shop"); err == nil {
			t.Errorf("%s: got %s, want an error", e.Path, got)
		}
	}
}
