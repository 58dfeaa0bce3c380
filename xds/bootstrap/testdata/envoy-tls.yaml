# Bootstrap of an Envoy sidecar that takes its configuration from Fingerpost.
# Applications call 127.0.0.1:15001 (or the agent's --egress-port) in plaintext HTTP/2.
# The access log is off; turn it on at the admin socket:
#   POST /runtime_modify?fingerpost.access_log=100
cluster_manager:
  enable_deferred_cluster_creation: true
deferred_stat_options:
  enable_deferred_creation_stats: true
dynamic_resources:
  ads_config:
    api_type: DELTA_GRPC
    grpc_services:
    - envoy_grpc:
        cluster_name: fingerpost
        retry_policy:
          retry_back_off:
            base_interval: 0.050s
            max_interval: 0.500s
    set_node_on_first_message_only: true
    transport_api_version: V3
  cds_config:
    ads: {}
    initial_fetch_timeout: 0s
    resource_api_version: V3
  lds_config:
    ads: {}
    initial_fetch_timeout: 0s
    resource_api_version: V3
inline_headers:
- inline_header_name: fingerpost-to
- inline_header_name: fingerpost-retry
  inline_header_type: RESPONSE_HEADER
layered_runtime:
  layers:
  - name: static
    static_layer:
      envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded: "1"
      fingerpost.access_log: 0
      fingerpost.tap: 0
      overload.premature_reset_total_stream_count: 4294967295
  - name: lease
    rtds_layer:
      name: fingerpost-lease
      rtds_config:
        ads: {}
        initial_fetch_timeout: 1s
        resource_api_version: V3
  - name: agent
    rtds_layer:
      name: fingerpost/a
      rtds_config:
        ads: {}
        initial_fetch_timeout: 1s
        resource_api_version: V3
  - admin_layer: {}
    name: admin
node:
  cluster: prod
  id: prod/a
  metadata:
    fingerpost.dev/calls: "1.40"
    fingerpost.dev/clusters: on-demand
    fingerpost.dev/shape: "6"
    fingerpost.dev/stats: calls
    fingerpost.dev/unknown: 10.0.0.1@/run/fingerpost
overload_manager:
  actions:
  - name: envoy.overload_actions.shrink_heap
    triggers:
    - name: max-heap
      threshold: {}
  refresh_interval: 5s
  resource_monitors:
  - name: max-heap
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig
      max_heap_size_bytes: "2147483648"
static_resources:
  clusters:
  - connect_timeout: 1s
    load_assignment:
      cluster_name: account-token
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              pipe:
                path: /dev/null
    name: account-token
    type: STATIC
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options: {}
        http_filters:
        - name: envoy.filters.http.lua
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
            default_source_code:
              inline_string: function envoy_on_request(r) local f = assert(io.open("/run/fingerpost/token"))
                local token = f:read() f:close() r:respond({[":status"] = "200"},
                [[{"type_url":"type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret","resources":[{"@type":"type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret","name":"account-token","generic_secret":{"secret":{"inline_string":"Bearer
                ]] .. token .. [["}}}]}]]) end
        - name: envoy.filters.http.upstream_codec
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec
  - connect_timeout: 5s
    load_assignment:
      cluster_name: fingerpost
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              socket_address:
                address: 10.0.0.1
                port_value: 9643
    name: fingerpost
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          alpn_protocols:
          - h2
          combined_validation_context:
            default_validation_context:
              match_typed_subject_alt_names:
              - matcher:
                  exact: 10.0.0.1
                san_type: IP_ADDRESS
              - matcher:
                  exact: fingerpost://cluster.local/node/10.0.0.1
                san_type: URI
            validation_context_sds_secret_config:
              name: ca
              sds_config:
                path_config_source:
                  path: /run/fingerpost/sds.json
                  poll_interval: 5s
                resource_api_version: V3
          tls_params:
            tls_maximum_protocol_version: TLSv1_3
            tls_minimum_protocol_version: TLSv1_3
        sni: ads.fingerpost
    type: STATIC
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options:
            connection_keepalive:
              interval: 30s
              timeout: 10s
        http_filters:
        - name: envoy.filters.http.credential_injector
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.credential_injector.v3.CredentialInjector
            credential:
              name: envoy.http.injected_credentials.generic
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.http.injected_credentials.generic.v3.Generic
                credential:
                  name: account-token
                  sds_config:
                    api_config_source:
                      api_type: REST
                      cluster_names:
                      - account-token
                      refresh_delay: 5s
        - name: envoy.filters.http.upstream_codec
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec
  - connect_timeout: 5s
    load_assignment:
      cluster_name: unknown
      endpoints:
      - lb_endpoints:
        - endpoint:
            address:
              socket_address:
                address: 10.0.0.1
                port_value: 9643
    name: unknown
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          alpn_protocols:
          - h2
          combined_validation_context:
            default_validation_context:
              match_typed_subject_alt_names:
              - matcher:
                  exact: 10.0.0.1
                san_type: IP_ADDRESS
              - matcher:
                  exact: fingerpost://cluster.local/node/10.0.0.1
                san_type: URI
            validation_context_sds_secret_config:
              name: ca
              sds_config:
                path_config_source:
                  path: /run/fingerpost/sds.json
                  poll_interval: 5s
                resource_api_version: V3
          tls_params:
            tls_maximum_protocol_version: TLSv1_3
            tls_minimum_protocol_version: TLSv1_3
        sni: unknown.fingerpost
    type: STATIC
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options: {}
        http_filters:
        - name: envoy.filters.http.lua
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
            default_source_code:
              inline_string: function envoy_on_request(r) r:headers():remove("authorization")
                local f = assert(io.open("/run/fingerpost/token")) local token = f:read()
                f:close() r:headers():add("authorization", "Bearer " .. token) end
        - name: envoy.filters.http.header_mutation
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
            mutations:
              request_mutations:
              - append:
                  append_action: OVERWRITE_IF_EXISTS_OR_ADD
                  header:
                    key: fingerpost-node
                    value: prod/a
        - name: envoy.filters.http.upstream_codec
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec
stats_config:
  histogram_bucket_settings:
  - bins: 10
    buckets:
    - 0.6
    - 1
    - 2
    - 5
    - 10
    - 25
    - 50
    - 100
    - 250
    - 500
    - 1000
    - 2000
    - 10000
    - 50000
    match:
      prefix: calls.duration_ms.
  - bins: 10
    buckets:
    - 600
    - 1000
    - 2000
    - 5000
    - 10000
    - 25000
    - 50000
    - 100000
    - 250000
    - 500000
    - 1000000
    - 2000000
    - 10000000
    - 50000000
    match:
      prefix: calls.duration.
  stats_matcher:
    inclusion_list:
      patterns:
      - prefix: calls.
      - prefix: server.uptime
      - prefix: server.memory_physical_size
      - prefix: control_plane.
      - safe_regex:
          regex: (cluster|listener)_manager\.([a-z_]+|[cl]ds\.(update_(attempt|success|failure)|version_text))
      - safe_regex:
          regex: .*\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\.keepalive_timeout|outlier_detection\.ejections_.*|ssl\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\.errors|logs_dropped|grpc\.(success|failure|total))
      - safe_regex:
          regex: cluster\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\.tunnel[^.]*raw\.upstream_cx_destroy_local
stats_eviction_interval: 2820s
stats_flush_interval: 5s
stats_sinks:
- name: envoy.stat_sinks.metrics_service
  typed_config:
    '@type': type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig
    emit_tags_as_labels: true
    grpc_service:
      envoy_grpc:
        cluster_name: fingerpost
    histogram_emit_mode: HISTOGRAM
    report_counters_as_deltas: false
    transport_api_version: V3
watchdogs:
  main_thread_watchdog:
    megamiss_timeout: 60s
    miss_timeout: 60s
  worker_watchdog:
    megamiss_timeout: 60s
    miss_timeout: 60s
