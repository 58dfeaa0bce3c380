package upgradecheck

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestStepsAreOnlyForTrafficThatTheNewDefaultsChange(t *testing.T) {
	const (
		exports    = `annotations: {fingerpost.dev/export-to: "*"}`
		proxyless  = "labels: {fingerpost.dev/inject: grpc}"
		anyPort    = `parentRefs: [{group: "", kind: Service, name: cart}]`
		port80     = `parentRefs: [{group: "", kind: Service, name: cart, port: 80}]`
		setsHeader = ", rules: [{filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [authorization]}}]}]"
		setsReply  = ", rules: [{filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {remove: [server]}}]}]"
	)
	for name, c := range map[string]struct {
		pod, service, ports, route string
		settings                   Settings
		want                       string
	}{
		"a pod exports":         {pod: exports, want: "FINGERPOST_EXPORT_FROM=shop`"},
		"a Service exports":     {service: exports, want: "FINGERPOST_EXPORT_FROM=shop`"},
		"exporters are listed":  {pod: exports, settings: Settings{ListsExporters: true}},
		"no memory limit":       {settings: Settings{LacksMemoryLimit: true}, want: "limits.memory=4Gi`"},
		"an empty export":       {pod: `annotations: {fingerpost.dev/export-to: ""}`},
		"one invalid limit":     {pod: `annotations: {fingerpost.dev/rate-limits: "9/s, web 5"}`, want: "shop/pod/web"},
		"only valid limits":     {pod: `annotations: {fingerpost.dev/rate-limits: "9/s"}`},
		"only invalid limits":   {pod: `annotations: {fingerpost.dev/rate-limits: "9"}`},
		"an unnamed port":       {ports: "{port: 80}", route: anyPort, want: "parentRefs of HTTPRoute shop/split"},
		"the route has a port":  {ports: "{port: 80}", route: port80},
		"an HTTP port":          {ports: "{name: http, port: 80}", route: anyPort},
		"two unmarked ports":    {ports: "{name: a, port: 80}, {name: b, port: 81}", route: anyPort},
		"a request filter":      {pod: proxyless, route: port80 + setsHeader, want: "filters from HTTPRoute shop/split"},
		"no proxyless client":   {route: port80 + setsHeader},
		"a response filter":     {pod: proxyless, route: port80 + setsReply},
		"a filter of a Gateway": {pod: proxyless, route: "parentRefs: [{name: edge}]" + setsHeader},
	} {
		t.Run(name, func(t *testing.T) {
			var pod metav1.ObjectMeta
			var service corev1.Service
			decode := func(text string, into any) {
				if err := yaml.Unmarshal([]byte(text), into); err != nil {
					t.Fatal(err)
				}
			}
			decode("{namespace: shop, name: web, "+c.pod+"}", &pod)
			decode("{metadata: {namespace: shop, name: cart, "+c.service+"}, spec: {ports: ["+c.ports+"]}}", &service)
			data, err := yaml.YAMLToJSON([]byte("{metadata: {namespace: shop, name: split}, spec: {" + c.route + "}}"))
			if err != nil {
				t.Fatal(err)
			}
			route, err := gateway.Decode(gateway.HTTPRoute, data)
			if err != nil || route.Route == nil {
				t.Fatal(err, route)
			}
			u := &usage{
				exporters:     map[string]bool{},
				partlyLimited: map[string]bool{},
				services:      map[nodecache.Name]*nodecache.KubeService{},
				routes:        []*nodecache.Route{route.Route},
			}
			u.addPod(&pod)
			u.addService(&service)
			steps := u.steps(c.settings)
			if len(steps) != min(len(c.want), 1) || !strings.Contains(strings.Join(steps, ""), c.want) {
				t.Errorf("got the steps %q, want %q", steps, c.want)
			}
		})
	}
}
