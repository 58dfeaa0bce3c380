//go:build integration

package software_test

import (
	_ "embed"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/test/harness"
)

//go:embed testdata/nginx.conf
var nginxConf string

// nginxServer runs nginx with the directives in $SERVER.
const nginxServer = `
mkdir html; seq 300000 >html/numbers; touch -d 2026-01-01 html/numbers
printf %s "$CONF" >nginx.conf; printf 'listen %s %s' $PORT "$SERVER" >server.conf
exec nginx -p "$PWD" -e stderr -c nginx.conf`

// deployNginx is deploy for nginx. The directives continue the listen directive after its port.
func (c *cluster) deployNginx(name string, port corev1.ServicePort, directives string) server {
	c.T.Helper()
	return c.deploy(name, port, nginxServer, "CONF="+nginxConf, "SERVER="+directives)
}

const website = `;
gzip on; gzip_types text/plain; underscores_in_headers on;
location /echo { return 200 "$request\n$http_host|$http_x_custom|$http_x_under_score|$http_x_forwarded_for\n"; }
location /upload { dav_methods PUT; create_full_put_path on; }
location /moved { return 301 /numbers; }`

const curl = `url=http://$HOST:$PORT
curl() { command curl -sS -H "X-Custom: $MARKER" "$@"; }
headers() { curl -o body -D - "$@" | grep -ivE '^(date|connection):' | sort; }
`

var httpOperations = []operation{
	{"HTTP/1.1", curl + `curl $url/echo/status`, `^GET /echo/status HTTP/1.1\nIP:\d+\|` + marker},
	{"HTTP/1.0", curl + `curl --http1.0 $url/echo/status`, `^GET /echo/status HTTP/1.0\n`},
	{"HTTP/1.0 without Host", curl + `curl --http1.0 -H Host: $url/echo`, `^GET /echo HTTP/1.0\n\|`},
	{"unnormalized path", curl + `curl --path-as-is "$url/echo//a/../b%2Fc?q=%20"`, `/echo//a/\.\./b%2Fc\?q=%20`},
	{"request headers", curl + `curl -H X_Under_Score:1 -H X-Forwarded-For:192.0.2.1 $url/echo`, `\|1\|192.0.2.1\n`},
	{"response headers", curl + `headers $url/numbers; seq 300000 | cmp - body`, `HTTP/1.1 200 OK`},
	{"Connection header", curl + `curl --head $url/numbers | grep -ci '^connection: keep-alive'`, `^1\n`},
	{"HEAD", curl + `headers --head $url/numbers`, `(?i)content-length: 1988895`},
	{"chunked response", curl + `headers --compressed $url/numbers; seq 300000 | cmp - body`, `(?i)encoding: chunked`},
	{"server closes before the client reads", curl + `curl --http1.0 $url/numbers | { sleep 0.5; wc -l; }`, `^300000\n$`},
	{"range", curl + `curl --range 2-5 $url/numbers`, `^2\n3\n$`},
	{"redirect", curl + `headers $url/moved`, `(?i)location: http://IP:\d+/numbers`},
	{"not found", curl + `headers $url/no/file; cat body`, `(?s)404 Not Found.*<center>nginx`},
	{"keep-alive", curl + `curl -w '%{num_connects}\n' -o a $url/echo -o b $url/echo`, `^1\n0\n$`},
	{"chunked upload with Expect", curl + `
		seq 300000 | headers -T - $url/upload/$KEY; curl -o back $url/upload/$KEY; seq 300000 | cmp - back`,
		`(?s)100 Continue.*201 Created`},
}

func TestNginxAsAServer(t *testing.T) {
	compareModes(t, []string{marker}, func(c *cluster) {
		c.perform(targetsOf(
			c.deployNginx("site", corev1.ServicePort{Name: "http", Port: 8080}, website),
			c.deployNginx("mixed", corev1.ServicePort{Name: "grpc", Port: 9000}, website),
		), httpOperations)
	})
}

// proxy_pass sends HTTP/1.0 by default. The version that the upstream server sees is a listed difference.
func TestNginxAsAnHTTPProxy(t *testing.T) {
	compareModes(t, []string{marker}, func(c *cluster) {
		upstream := c.deployNginx("mixed", corev1.ServicePort{Name: "grpc", Port: 9000}, website)
		proxy := c.deployNginx("proxy", corev1.ServicePort{Name: "http", Port: 8080}, `;
			location /1.0/ { proxy_pass http://$http_upstream; rewrite ^/1.0(.*) $1 break; }
			location /1.1/ { proxy_pass http://$http_upstream; rewrite ^/1.1(.*) $1 break; proxy_http_version 1.1; }`)
		for _, to := range targetsOf(upstream) {
			c.waitRedirected(proxy.TLSPod, to)
			via := curl + `upstream="-H Upstream:` + to.address() + `"; `
			c.perform([]target{proxy.byClusterIP}, []operation{
				{"HTTP/1.0 to " + to.name, via + `curl $upstream $url/1.0/echo/status | sed 's| HTTP/1..||'`, marker},
				{"HTTP/1.1 to " + to.name, via + `curl $upstream $url/1.1/echo/status`, `^GET /echo/status HTTP/1.1\n`},
				{"large response from " + to.name, via + `curl $upstream $url/1.0/numbers | wc -l`, `^300000\n$`},
			})
		}
	})
}

func TestNginxAsAGRPCProxy(t *testing.T) {
	grpcurl := harness.Tool(t, "grpcurl")
	compareModes(t, []string{marker}, func(c *cluster) {
		port := corev1.ServicePort{Name: "grpc", Port: 50051}
		upstream := c.expose("cart", port, c.startPod("cart-1-a", []corev1.ServicePort{port}, nil).Serve("shop.v1.Cart"))
		proxy := c.deployNginx("proxy", corev1.ServicePort{Name: "web", Port: 8080}, `http2;
			location / { grpc_pass grpc://$http_upstream; }`)
		for _, to := range targetsOf(upstream) {
			c.waitRedirected(proxy.TLSPod, to)
			call := `call() { ` + grpcurl + ` -plaintext -H upstream:` + to.address() + ` -d @ $HOST:$PORT $1; }; `
			c.perform(targetsOf(proxy), []operation{
				{"reflection of " + to.name, call + `call list 2>log`, `shop.v1.Cart`},
				{"unary call to " + to.name, call + `echo \"$MARKER\" | call shop.v1.Cart/Say`, `cart-1-a: ` + marker},
				{"stream to " + to.name, call + `echo '"one" "two"' | call shop.v1.Cart/Chat`, `(?s)one.*two"\n$`},
			})
		}
	})
}
