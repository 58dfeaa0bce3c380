package preflight

import (
	"context"
	"errors"
	"net/url"
	"testing"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

type failingClient struct{ err error }

func (c failingClient) Do(context.Context, *adminapi.Endpoint, url.Values) ([]byte, error) {
	return []byte("[]"), c.err
}

func TestUnavailableCallMetricsAreUnknown(t *testing.T) {
	for name, test := range map[string]struct {
		err                error
		hasAgents, unknown bool
	}{
		"the query fails":    {errors.New("forbidden"), true, true},
		"the query succeeds": {nil, true, false},
		"not installed":      {errors.New("no agents found"), false, false},
	} {
		r := &Report{}
		if test.hasAgents {
			r.add(aboutAgents, Good, "", "")
		}
		Calls(t.Context(), r, failingClient{test.err})
		if r.has(aboutCalls) != test.unknown || test.unknown && r.Findings[1].State != Unknown {
			t.Errorf("%s: got %+v", name, r.Findings)
		}
	}
}
