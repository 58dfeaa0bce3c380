//go:build integration

package publish_test

import (
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode"

	"google.golang.org/grpc"
	grpcxds "google.golang.org/grpc/xds"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/tools"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

var routeBatches = flag.Int("route-batches", 4, "number of batches of generated routes")

// The size of a batch. Each tenant has one route.
const tenants, rulesPerRoute = 40, 16

// routeGenerator generates the rules of routes, mostly from odd values.
type routeGenerator struct {
	*rand.Rand
	listed []string // expressions that come before the random ones
}

func oneOf[T any](g *routeGenerator, values ...T) T { return values[g.IntN(len(values))] }

// listedExpressions returns the known differences between Go and RE2, and every Unicode class that Go knows.
func listedExpressions() []string {
	listed := strings.Fields(`\p{Digit}+ \p{ASCII} \P{ASCII} \p{greek} \pl \p{^l} \p{Assigned} \p{Any} [\p{Punct}] \400 \777 \377
		[\400] \40\Q0\E a*\Q\E* a{\Q2000\E} [\xe9-ü] [a-é-a] ((a{40}){0}){30} [+-[:alpha:]\Q] (?P<n>a)(?P<n>b) (?<n>a) \x{100}
		[😀𐀀𝄞🜁𠀀𡀁𢀂𣀃𤀄𥀅𦀆𧀇𨀈𩀉𪀊]{2}`)
	listed = append(listed, strings.Repeat("(", 999)+"a"+strings.Repeat(")", 999))
	names := slices.Concat(slices.Sorted(maps.Keys(unicode.Categories)), slices.Sorted(maps.Keys(unicode.Scripts)),
		slices.Sorted(maps.Keys(unicode.CategoryAliases)))
	for _, name := range names {
		listed = append(listed, `\p{`+name+`}`)
	}
	return listed
}

var (
	atoms = append(strings.Fields(`a b k s 0 7 / . - , : _ % " < > = ! # & ~ ] } { é ü ÿ Ā ſ K ǅ 世 😀 ^ $ \A \z \b \B \d \D \s \S \w \W
		\. \/ \- \_ \\ \[ \a \f \n \t \v \0 \01 \12 \177 \200 \377 \400 \x00 \x7f \x80 \xe9 \xFF \x{41} \C \Z \h \8 \pN \PZ \p{Lt}
		\p{^Greek} \P{^Han} \p{Nd} \p{digit} \pn \Q \E \Q\E \Qa.\E \Q2\E (?i) (?s) (?m) (?U) (?-i) (?i-s) (?) (?:) ()`), " ", "\n", "\x00")
	classItems = strings.Fields(`a z k A 0 9 - - - ^ [ ] : . é ü Ā 世 😀 \xe9 \xff \x00 \377 \d \W \s \pN \P{Greek} \] \- \b a-z 0-9
		[:alpha:] [:^digit:] [:word:] [:foo:] [: :] [=a=] [.a.] &&`)
	groups  = strings.Fields(`( ( (?: (?: (?i: (?s: (?-s: (?U: (?P<n> (?P<1> (?<m> (?= (?#`)
	repeats = strings.Fields(`* + ? *? +? ?? {0} {1} {2} {3,} {0,} {0,0} {0,5} {2,9}? {12} {30} {0,33} {40} {,2} {02} {2,1} {1001} *+`)
)

func (g *routeGenerator) expression() string {
	if len(g.listed) > 0 {
		re := g.listed[0]
		g.listed = g.listed[1:]
		return re
	}
	// Most expressions that Go rejects would test nothing.
	re := g.sequence(3)
	for range 3 {
		if _, err := regexp.Compile(re); err != nil {
			re = g.sequence(3)
		}
	}
	return re
}

func (g *routeGenerator) sequence(depth int) string {
	var re strings.Builder
	for range 1 + g.IntN(4) {
		switch n := g.IntN(10); {
		case n < 2 && depth > 0:
			re.WriteString(oneOf(g, groups...) + g.sequence(depth-1) + ")")
		case n < 4:
			re.WriteString("[")
			for range 1 + g.IntN(4) {
				re.WriteString(oneOf(g, classItems...))
			}
			re.WriteString("]")
		default:
			re.WriteString(oneOf(g, atoms...))
		}
		re.WriteString(oneOf(g, "", "", "", "|", oneOf(g, repeats...), oneOf(g, repeats...)))
	}
	return re.String()
}

var oddTexts = append(strings.Fields(`% %% %REQ(x)% %NO_SUCH% %UPSTREAM_METADATA(["a","b"])% %DYNAMIC_METADATA(["\u0025"])%
	%PER_REQUEST_STATE(a)% %START_TIME(%s)% \ \1 \0 $1 {} {x} * ** ? # / // /.. . : ; , = " ' é 😀 [::1] :80 @ + a B-c`),
	"", " ", "\t", "\n", "\r", "\x00", "\x01", "\x7f", "\u0085", strings.Repeat("%", 4096), strings.Repeat("x", 1100))

// text returns a usual value or an odd one.
func (g *routeGenerator) text(usual string) string {
	odd := oneOf(g, oddTexts...)
	return oneOf(g, usual, usual, odd, usual+odd, usual+odd+oneOf(g, oddTexts...))
}

func (g *routeGenerator) headerName() string {
	special := oneOf(g, "Host", ":path", ":authority", "content-length", "transfer-encoding", "connection", "te", "cookie",
		"grpc-status", "grpc-timeout", "x-envoy-retry-on", "x-envoy-original-path", "fingerpost-to", "x-bin", "%", "*")
	return oneOf(g, "x-a", "X-B", special, g.text("x"))
}

func (g *routeGenerator) duration() string {
	return oneOf(g, "0s", "1ns", "999us", "1ms", "10s", "99999h", "2562047h47m16.8s", "-1s", "x")
}

func (g *routeGenerator) number(usual int) int {
	return oneOf(g, usual, usual, 0, 1, -1, 65535, 65536, 1_000_000, math.MaxInt32)
}

// list returns up to most values.
func list[T any](g *routeGenerator, most int, value func() T) []T {
	values := make([]T, g.IntN(most+1))
	for i := range values {
		values[i] = value()
	}
	return values
}

// some returns an object with about half of the fields.
func (g *routeGenerator) some(fields object) object {
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if g.IntN(2) == 0 {
			delete(fields, key)
		}
	}
	return fields
}

// expressionRule returns a rule whose only odd part is one expression.
func (g *routeGenerator) expressionRule(kind string) object {
	const regex = "RegularExpression"
	re := g.expression()
	values := []object{{"name": "x", "type": regex, "value": re}}
	if kind == gateway.GRPCRoute {
		method := oneOf(g, object{"service": re}, object{"method": re}, object{"service": re, "method": re})
		method["type"] = regex
		return ruleTo("api", oneOf(g, object{"method": method}, object{"headers": values}))
	}
	path := object{"type": regex, "value": re}
	return ruleTo("api", oneOf(g, object{"path": path}, object{"headers": values}, object{"queryParams": values}))
}

func (g *routeGenerator) match() object {
	value := func() object { return object{"name": g.headerName(), "value": g.text("v")} }
	return g.some(object{
		"path":        object{"type": oneOf(g, "Exact", "PathPrefix", "PathPrefix"), "value": g.text(oneOf(g, "/", "/a", "/a/b"))},
		"headers":     list(g, 2, value),
		"queryParams": list(g, 2, value),
	})
}

func (g *routeGenerator) headerFilter() object {
	header := func() object { return object{"name": g.headerName(), "value": g.text("v")} }
	changes := g.some(object{"set": list(g, 2, header), "add": list(g, 2, header), "remove": list(g, 2, g.headerName)})
	return oneOf(g,
		object{"type": "RequestHeaderModifier", "requestHeaderModifier": changes},
		object{"type": "ResponseHeaderModifier", "responseHeaderModifier": changes})
}

func (g *routeGenerator) filter() object {
	path := oneOf(g,
		object{"type": "ReplaceFullPath", "replaceFullPath": g.text("/b")},
		object{"type": "ReplacePrefixMatch", "replacePrefixMatch": g.text("/")})
	origin := func() string {
		return oneOf(g, "*", "http://*", "https://*:8443", "https://*."+strings.Repeat("a.", 100)+"org:99999", g.text("http://a"))
	}
	return oneOf(g, g.headerFilter(), g.headerFilter(),
		object{"type": "URLRewrite", "urlRewrite": g.some(object{"hostname": g.text("a.org"), "path": path})},
		object{"type": "RequestRedirect", "requestRedirect": g.some(object{
			"hostname": g.text("a.org"), "path": path, "port": g.number(443),
			"scheme": oneOf(g, "http", "https"), "statusCode": oneOf(g, 301, 302, 303, 307, 308),
		})},
		object{"type": "RequestMirror", "requestMirror": object{
			"backendRef": object{"name": oneOf(g, "api", g.text("api")), "port": 80},
			"fraction":   object{"numerator": g.number(1), "denominator": g.number(3)},
		}},
		object{"type": "CORS", "cors": g.some(object{
			"allowOrigins": list(g, 3, origin), "allowCredentials": true, "maxAge": g.number(60),
			"allowMethods":  list(g, 2, func() string { return oneOf(g, "*", "GET", g.text("PUT")) }),
			"allowHeaders":  list(g, 2, g.headerName),
			"exposeHeaders": list(g, 2, g.headerName),
		})})
}

// oddRule returns a rule with odd values in any field. A GRPCRoute ignores the fields that it lacks.
func (g *routeGenerator) oddRule(kind string) object {
	backend := func() object {
		return object{"name": g.text("api"), "port": 80, "weight": g.number(5), "filters": list(g, 1, g.headerFilter)}
	}
	rule := g.some(object{
		"timeouts": g.some(object{"request": g.duration(), "backendRequest": g.duration()}),
		"retry": g.some(object{
			"attempts": g.number(2), "backoff": g.duration(), "codes": list(g, 2, func() int { return g.number(503) }),
		}),
		"sessionPersistence": g.some(oneOf(g,
			object{
				"type": "Header", "absoluteTimeout": g.duration(), "sessionName": g.headerName(),
				"cookieConfig": object{"lifetimeType": "Permanent"},
			},
			object{ // Gateway API 1.7
				"type": "Header", "absoluteTimeout": g.duration(), "header": object{"name": g.headerName()},
				"cookie": g.some(object{"name": g.headerName(), "path": g.text("/shop"), "lifetimeType": "Permanent"}),
			})),
	})
	match := g.match()
	if kind == gateway.GRPCRoute {
		match["method"] = g.some(object{"service": g.text("pkg.Cart"), "method": g.text("Get")})
	} else if g.IntN(4) == 0 {
		match["method"] = oneOf(g, "GET", "POST", "OPTIONS", "CONNECT", g.text("put"))
	}
	rule["matches"] = []object{match}
	rule["filters"] = list(g, 2, g.filter)
	rule["backendRefs"] = append(list(g, 2, backend), object{"name": "api", "port": 80, "weight": g.number(1)})
	return rule
}

func tenant(i int) string { return fmt.Sprint("tenant-", i) }

// publishBatch replaces the routes of all tenants, and returns their rules by namespace.
func (g *routeGenerator) publishBatch(t *testing.T, s *served) map[string][]object {
	batch := map[string][]object{}
	for i := range tenants {
		kind := oneOf(g, gateway.HTTPRoute, gateway.HTTPRoute, gateway.GRPCRoute)
		newRule := g.expressionRule
		if i%3 == 0 {
			newRule = g.oddRule
		}
		for range rulesPerRoute {
			batch[tenant(i)] = append(batch[tenant(i)], newRule(kind))
		}
		s.setRoute(t, kind, tenant(i), "api", batch[tenant(i)]...)
	}
	s.publisher.PublishChanges()
	return batch
}

// serveTenants serves the Service cart in namespace shop, and the Services of the tenants. Further Services hedge,
// share addresses, and have names that could yield the same domains.
func serveTenants(t *testing.T) *served {
	s := serveManually(t)
	s.addService(t, "shop", "cart")
	for i := range tenants {
		s.addEmptyService(tenant(i), "api")
	}
	hedging := &nodecache.Policy{HedgeDelay: math.MaxInt64, IdempotentMethods: "pkg.Cart/Get,pkg.Admin/*"}
	names := []string{"localhost", "shop", "svc", "cluster", "local", "egress", "loopback", "0", "127"}
	for i, namespace := range names {
		for j, name := range names {
			s.directory.UpsertService(&nodecache.KubeService{
				UID: namespace + "/" + name, Namespace: namespace, Name: name, Type: "ClusterIP", Policy: hedging,
				ClusterIPs: []netip.Addr{netip.MustParseAddr([]string{"10.96.0.1", "fd00::1", "127.0.0.1"}[j%3])},
				Ports:      []nodecache.ServicePort{{Name: "grpc", Port: 80}, {Name: "grpc-again", Port: uint16(80 + j%2)}},
			})
			s.directory.UpsertSlice(&nodecache.EndpointSlice{
				UID: namespace + "/" + name, Namespace: namespace, Name: name, Service: name,
				Ports:     []nodecache.EndpointPort{{Name: "grpc", Port: 1}},
				Endpoints: []nodecache.Endpoint{{Addrs: []netip.Addr{netip.MustParseAddr("127.0.0.2")}, Ready: true, Serving: true}},
			})
			if (i+j)%2 == 0 {
				s.setRoute(t, gateway.GRPCRoute, namespace, name, ruleTo(name))
			}
		}
	}
	s.publisher.PublishChanges()
	return s
}

var rejectedRule = regexp.MustCompile(`rule (\d+) of \w+ (tenant-\d+)/api`)

// checkAccepted waits until the last response of the type differs from before and is accepted, for each stream. It
// updates before.
func checkAccepted(t *testing.T, s *served, typeName string, before map[time.Time]string, batch map[string][]object) {
	t.Helper()
	var clients []ads.Client
	rig.Until(t, testbed.Timeout, "the clients have replied", func() bool {
		clients = s.server.Clients()
		return !slices.ContainsFunc(clients, func(c ads.Client) bool {
			status := c.Types[typeName]
			isAccepted := status.Acked == status.Sent && status.Acked != before[c.Connected]
			return !isAccepted && len(status.Withheld) == 0
		})
	})
	for _, c := range clients {
		before[c.Connected] = c.Types[typeName].Acked
		for name, status := range c.Types {
			if status.Nack == nil {
				continue
			}
			t.Errorf("the client rejected %s: %s", name, status.Nack.Error)
			for _, m := range rejectedRule.FindAllStringSubmatch(status.Nack.Error, -1) {
				i, _ := strconv.Atoi(m[1])
				t.Logf("%s: %.600s", m[0], fmt.Sprint(batch[m[2]][i]))
			}
		}
	}
}

func TestEnvoyAcceptsGeneratedRoutes(t *testing.T) {
	for _, tool := range []string{tools.Envoy137, "envoy"} {
		t.Run(tool, func(t *testing.T) {
			s := serveTenants(t)
			e, probe := s.startSidecar(t, tool, bootstrap.Options{NodeID: "shop/web-1"})
			e.WaitFor(t, testbed.Timeout, probe)
			versions := map[time.Time]string{}
			checkAccepted(t, s, "rds", versions, nil)
			g := &routeGenerator{Rand: testseed.Rand(1, 0), listed: listedExpressions()}
			for range *routeBatches {
				checkAccepted(t, s, "rds", versions, g.publishBatch(t, s))
			}
		})
	}
}

func TestProxylessClientAcceptsGeneratedRoutes(t *testing.T) {
	s := serveTenants(t)
	text, err := bootstrap.GRPC(bootstrap.Options{NodeID: "shop/web-1", ADSSocket: s.socket})
	if err != nil {
		t.Fatal(err)
	}
	resolver, err := grpcxds.NewXDSResolverWithConfigForTesting(text)
	if err != nil {
		t.Fatal(err)
	}
	var conns []*grpc.ClientConn
	var calls sync.WaitGroup // each ends after its channel has a listener
	for i := range tenants {
		conn := testbed.Dial(t, "xds:///api."+tenant(i)+":80", grpc.WithResolvers(resolver))
		calls.Go(func() { _, _ = testbed.Call(t, conn, "pkg.Cart") })
		conns = append(conns, conn)
	}
	calls.Wait()
	defer func() {
		for _, conn := range conns {
			calls.Go(func() { _ = conn.Close() }) // each waits a second for its last load report
		}
		calls.Wait()
	}()
	versions := map[time.Time]string{}
	checkAccepted(t, s, "lds", versions, nil)
	g := &routeGenerator{Rand: testseed.Rand(1, 0), listed: listedExpressions()}
	for range *routeBatches {
		checkAccepted(t, s, "lds", versions, g.publishBatch(t, s))
	}
	testbed.WaitAnsweredBy(t, testbed.Dial(t, "xds:///cart.shop:80", grpc.WithResolvers(resolver)), "pkg.Cart", "cart")
}
