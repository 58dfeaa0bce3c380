package netpol_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/preflight/internal/netpol"
)

func parse[T any](t *testing.T, format string, args ...any) *T {
	t.Helper()
	var o T
	if err := yaml.UnmarshalStrict(fmt.Appendf(nil, format, args...), &o); err != nil {
		t.Fatal(err)
	}
	return &o
}

func TestEffects(t *testing.T) {
	in := func(rules string) string {
		return "podSelector: {matchLabels: {app: db}}, policyTypes: [Ingress], ingress: [" + rules + "]"
	}
	out := func(rules string) string {
		return "podSelector: {matchLabels: {app: web}}, policyTypes: [Egress], egress: [" + rules + "]"
	}
	from := func(peer string) string { return in("{from: [{" + peer + "}], ports: [{port: 5432}]}") }
	const (
		web     = "podSelector: {matchLabels: {app: web}}"
		sql     = "{ports: [{port: 5432}]}"
		blocked = "p0 [{ingress 0}] shop/web [8008 9187]"
	)
	type specs = []string
	for name, c := range map[string]struct {
		policies    specs
		annotations string
		want        string // for each policy: the blocking rules, a blocked caller, and the opened ports
	}{
		"ingress":          {policies: specs{from(web)}, want: blocked},
		"named port":       {policies: specs{in("{ports: [{port: sql}]}")}, want: blocked},
		"default deny":     {policies: specs{in("")}},
		"all ports":        {policies: specs{in("{from: [{" + web + "}]}")}},
		"all TCP ports":    {policies: specs{in("{ports: [{protocol: TCP}]}")}},
		"range with 15008": {policies: specs{in("{ports: [{port: 5000, endPort: 15008}]}")}},
		"15008 over UDP":   {policies: specs{in("{ports: [{port: 5432}, {port: 15008, protocol: UDP}]}")}, want: blocked},
		"unknown peer":     {policies: specs{from("podSelector: {matchLabels: {app: pay}}")}},
		"only itself":      {policies: specs{from("podSelector: {matchLabels: {app: db}}")}},
		"external block":   {policies: specs{from("ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}")}},
		"block with pods":  {policies: specs{from("ipBlock: {cidr: 10.0.0.0/8}")}, want: blocked},
		"egress is denied": {policies: specs{from(web), out("")}},
		"inactive rules":   {policies: specs{in("{}") + ", egress: [" + sql + "]"}},
		"plaintext port":   {policies: specs{from(web)}, annotations: "fingerpost.dev/plaintext-ports: '5432'"},
		"block that Cilium does not apply to pods": {
			policies: specs{out("{to: [{podSelector: {}}], ports: [{port: 5432}]}, {to: [{ipBlock: {cidr: 0.0.0.0/0}}]}")},
			want:     "p0 [{egress 0}] shop/web [8008 9187]; depends on the plugin",
		},
		"excluded port": {
			policies:    specs{from(web)},
			annotations: "fingerpost.dev/exclude-ports: '9187'",
			want:        "p0 [{ingress 0}] shop/web [8008]",
		},
		"range without 15008": {
			policies: specs{in("{ports: [{port: 5000, endPort: 15007}]}")},
			want:     "p0 [{ingress 0}] shop/web []",
		},
		"both directions, but not DNS": {
			policies: specs{from(web), out("{ports: [{port: 53}]}, " + sql)},
			want:     blocked + "; p1 [{egress 1}] shop/web [8008 9187]",
		},
		"another namespace": {
			policies: specs{from("namespaceSelector: {matchLabels: {name: bank}}")},
			want:     "p0 [{ingress 0}] bank/pay [8008 9187]",
		},
		"another policy allows 15008": {
			policies: specs{in(sql), in("{ports: [{port: 15008}]}")},
			want:     "p1 []  [8008 9187]",
		},
		"15008 for only one peer": {
			policies: specs{in(sql + ", {from: [{" + web + "}]}")},
			want:     "p0 [{ingress 0}] bank/pay [8008 9187]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var policies []*networkingv1.NetworkPolicy
			for i, spec := range c.policies {
				const policy = "{metadata: {namespace: shop, name: p%d}, spec: {%s}}"
				policies = append(policies, parse[networkingv1.NetworkPolicy](t, policy, i, spec))
			}
			cluster := netpol.New(policies)
			cluster.AddService(parse[corev1.Service](t,
				"{metadata: {namespace: shop}, spec: {selector: {app: db}, ports: [{port: 80, targetPort: 8008}]}}"))
			add := func(namespace, name, ports string) {
				pod := parse[corev1.Pod](t, `{metadata: {namespace: %s, name: %s, labels: {app: %[2]s}, annotations: {%s}},
  spec: {containers: [{ports: [%s]}]}, status: {podIPs: [{ip: 10.0.0.1}]}}`, namespace, name, c.annotations, ports)
				cluster.AddPod(pod, parse[corev1.Namespace](t, "{metadata: {labels: {name: %s}}}", namespace))
			}
			add("shop", "db", "{name: sql, containerPort: 5432}, {containerPort: 9187}, {containerPort: 53, protocol: UDP}")
			add("shop", "web", "")
			add("bank", "pay", "")
			var effects []string
			for _, e := range cluster.Effects() {
				effects = append(effects, fmt.Sprintf("%s %v %s %v", e.Policy.Name, e.Blocking, e.Example.From, e.Opened))
				if e.IfBlocksIgnorePods {
					effects = append(effects, "depends on the plugin")
				}
			}
			if got := strings.Join(effects, "; "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
