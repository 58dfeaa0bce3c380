//go:build integration

package guides_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// onlyFromGateway fails the calls that do not have the gateway's identity.
var onlyFromGateway = grpc.UnaryInterceptor(func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if caller := strings.Join(metadata.ValueFromIncomingContext(ctx, "x-forwarded-client-cert"), ","); !strings.HasSuffix(caller, "/sa/gateway") {
		return nil, status.Errorf(codes.Unauthenticated, "the caller is %q", caller)
	}
	return handle(ctx, request)
})

func TestNginxInFrontOfStrictPods(t *testing.T) {
	n := newNode(t, "integrations#Ingress gateways")
	n.LabelNamespace(mtls.Strict)
	n.apply(n.manifests("AuthorizationPolicy")...)
	startCart := func(id string) string {
		n.pod(id, "", app("cart")).StartSidecar().Serve(cartService, onlyFromGateway)
		return n.setService("cart", grpcPort, app("cart"))
	}
	address := startCart("cart-1-a")
	template := field[corev1.PodTemplateSpec](n.guide, "Deployment", "spec.template")
	gateway := n.NewPod("gateway-1-a", template.Labels[mtls.Label], func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = template.Spec.Containers[0].Ports
	}).StartSidecar().SetReady()
	n.waitCode(gateway, address, codes.OK)
	conf := field[map[string]string](n.guide, "ConfigMap", "data")["default.conf"]
	startNginx(t, gateway, strings.ReplaceAll(conf, "cart."+n.API.NS+".svc.cluster.local:50051", address))

	external := n.pod("external-1-a", mtls.Disabled, nil)
	conn := n.waitCode(external, gateway.IP+":8080", codes.OK)
	_, stop := testbed.CallConstantly(t, conn, cartService)
	startCart("cart-1-b")
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a", "cart-1-b")
	stop()
	n.waitCode(n.pod("ads-1-a", "", nil).StartSidecar(), address, codes.PermissionDenied)

	_, arguments, _ := strings.Cut(n.command("fingerpost proxies"), "kubectl fingerpost ")
	if out := n.Agent.Run(strings.Fields(arguments)...); !strings.Contains(out, "gateway-1-a") || !strings.Contains(out, "redirected") {
		t.Errorf("fingerpost %s\n%s", arguments, out)
	}
}

// startNginx runs nginx in a pod, with the directives of a file in conf.d.
func startNginx(t *testing.T, p *testbed.TLSPod, conf string) {
	root, dir := harness.Tool(t, tools.Servers), t.TempDir()
	conf = "daemon off; master_process off; pid pid; events {} http { access_log off;\n" + conf
	for _, module := range []string{"client_body", "fastcgi", "proxy", "scgi", "uwsgi"} {
		conf += module + "_temp_path temp;\n"
	}
	must(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(conf+"}"), 0o644))
	libraries, err := filepath.Glob(filepath.Join(root, "usr/lib/*-linux-gnu"))
	must(t, err)
	p.Network.StartDaemon(t, "nginx", dir, "env", "LD_LIBRARY_PATH="+strings.Join(libraries, ":"),
		filepath.Join(root, "usr/sbin/nginx"), "-p", dir, "-e", "stderr", "-c", "nginx.conf")
}
