package clustername_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
)

var number = netip.MustParseAddr("127.1.0.7")

// validRefs returns names of every kind, in which each part is also named like each prefix.
func validRefs() []clustername.Ref {
	refs := []clustername.Ref{
		clustername.ForRedirected(number, ""),
		clustername.ForAuthority("[fd00::1]:80", "pkg.A"),
		{Name: "tunnel/127.1.0.7", Kind: clustername.Tunnel, Number: number},
		{Name: "tunnel/127.1.0.7/raw", Kind: clustername.RawTunnel, Number: number},
		{Name: "tcp/127.1.0.7", Kind: clustername.Passthrough, Number: number},
	}
	words := strings.Fields("shop at to tcp tunnel backend mirror nobody http grpc unknown")
	for _, word := range words {
		name := nodecache.Name{Namespace: word, Name: word}
		refs = append(refs,
			clustername.ForAuthority(word, ""),
			clustername.ForUndiscovered(word+"."+word+":80"),
			clustername.Backend{Service: name, Port: 80}.Ref(),
			clustername.Backend{Service: name, Port: 80, Mirror: clustername.MirrorHTTP}.Ref())
		for _, service := range append([]string{"pkg.v1.A", "cart.shop", clustername.SharedService}, words...) {
			refs = append(refs,
				clustername.ForService(word, service),
				clustername.ForAuthority(word, service),
				clustername.ForRedirected(number, service),
				clustername.ForNoEndpoints(word+"/"+service),
				clustername.Backend{Service: name, Port: 80, GRPC: service}.Ref(),
				clustername.Backend{Service: name, Port: 80, GRPC: service, Mirror: clustername.MirrorGRPC}.Ref())
		}
	}
	return refs
}

func TestNamesOfDifferentKindsNeverCollide(t *testing.T) {
	for _, want := range validRefs() {
		if got := clustername.Parse(want.Name); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestInvalidNamesHaveNoParts(t *testing.T) {
	long := strings.Repeat("a", clustername.MaxAuthority+1)
	for _, name := range []string{
		"", "unknown", "/pkg.A", "shop/", "shop/1a", "shop/pkg.A/Get", "shop/" + long,
		"at", "at/", "at//", "at/my-cart", "at/cart/a-b", "at/" + long + "/pkg.A", "at/" + long + ":80",
		"to/", "to/10.0.0.1", "to/127.1.0.07", "to/::1", "to/127.1.0.7/", "to/127.1.0.7/a/b",
		"tcp/127.1.0.7/pkg.A", "tcp/127.1.0.7/raw", "tunnel//raw", "tunnel/::ffff:127.1.0.7",
		"backend/shop/cart", "backend/shop/cart/0", "backend/shop/cart/080", "backend/shop/cart/65536",
		"backend/Shop/cart/80", "backend/shop/cart/80/", "backend/shop/cart/80/pkg..A", "backend/shop/cart/80/a/b",
		"mirror/udp/shop/cart/80", "nobody:" + long,
	} {
		if got := clustername.Parse(name); got != (clustername.Ref{Name: name}) {
			t.Errorf("got %+v", got)
		}
	}
}
