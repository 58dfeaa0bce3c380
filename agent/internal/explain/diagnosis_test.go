//go:build linux

package explain

import (
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/xds/ads"
)

func TestClaimingToBeAPodGivesItNoProblems(t *testing.T) {
	row := func(claimed, authenticated string) Proxy {
		return Proxy{Client: ads.Client{ID: claimed, Identity: ads.Identity{Pod: authenticated}}}
	}
	got := subjectsOf([]Proxy{row("shop/web", ""), row("shop/web", "shop/web"), row("shop/web", "ads/x"), row("shop/job", "")})
	if fmt.Sprint(got) != "[shop/web (unauthenticated) shop/web ads/x shop/job]" || got[0].Namespace != "" {
		t.Errorf("got %+v", got)
	}
}
