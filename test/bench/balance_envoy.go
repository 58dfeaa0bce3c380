package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// These ways are a plain Envoy. Least request compares two random pods, which is the default in Envoy and Istio.
var (
	roundRobin        = way{"round-robin", plainEnvoy("ROUND_ROBIN", "")}
	leastRequest      = way{"least-request", plainEnvoy("LEAST_REQUEST", "")}
	tunedLeastRequest = way{"tuned-least-request", plainEnvoy("LEAST_REQUEST", outlierDetection)}
	leastOfAll        = way{"least-of-all", startLeastOfAll}
)

// outlierDetection has Envoy's defaults, except that any number of pods may be ejected, and without delay.
const outlierDetection = `
    outlier_detection: {max_ejection_percent: 100}
    common_lb_config: {healthy_panic_threshold: {value: 0}, update_merge_window: 0s}
`

// plainEnvoyConfig is a format for the listener's port, the load balancing policy and the path of the endpoints.
const plainEnvoyConfig = `
node: {id: plain, cluster: plain}
static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: %d}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: egress
          route_config:
            virtual_hosts:
            - {name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: cart, timeout: 0s}}]}
          http_filters:
          - name: envoy.filters.http.router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
  clusters:
  - name: cart
    type: EDS
    lb_policy: %s
    eds_cluster_config: {eds_config: {path_config_source: {path: %q}}}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
`

func plainEnvoy(policy, clusterFields string) func(context.Context, *setup) error {
	const file = "endpoints.yaml"
	return func(ctx context.Context, u *setup) error {
		u.publish = func() error { return u.replaceFile(file, plainEndpoints(u.pods)) }
		if err := u.publish(); err != nil {
			return err
		}
		conf := fmt.Appendf(nil, plainEnvoyConfig, resources.DefaultEgressPort, policy, filepath.Join(u.dir, file))
		conf = append(conf, clusterFields...)
		for range u.scenario.callers() {
			if err := u.addProxy(ctx, conf); err != nil {
				return err
			}
		}
		return nil
	}
}

// startLeastOfAll has three choices per pod, because Envoy may draw a pod more than once.
func startLeastOfAll(ctx context.Context, u *setup) error {
	choices := fmt.Sprintf("    least_request_lb_config: {choice_count: %d}\n", 3*len(u.pods))
	return plainEnvoy("LEAST_REQUEST", choices)(ctx, u)
}

func plainEndpoints(pods []*cartPod) string {
	var text strings.Builder
	text.WriteString(`
resources:
- "@type": type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment
  cluster_name: cart
  endpoints:
  - lb_endpoints:
`)
	for _, p := range pods {
		fmt.Fprintf(&text, "    - endpoint: {address: {socket_address: {address: %s, port_value: %d}}}\n", p.ip, cartPort)
	}
	return text.String()
}
