# One of every kind that has pods in it.
apiVersion: v1
kind: Pod
metadata:
  name: bare
  labels:
    fingerpost.dev/inject: envoy
  annotations:
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets
spec:
  initContainers:
  - name: fingerpost-envoy
    image: docker.io/envoyproxy/envoy:distroless-v1.40.2
    command:
    - /usr/local/bin/envoy
    args:
    - "--config-yaml"
    - '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}'
    - "--disable-hot-restart"
    - "--drain-strategy"
    - immediate
    - "--concurrency"
    - "2"
    - "--log-level"
    - warning
    - "--drain-time-s"
    - "315360000"
    env:
    - name: FINGERPOST_POD_NAMESPACE
      valueFrom:
        fieldRef:
          apiVersion: v1
          fieldPath: metadata.namespace
    - name: FINGERPOST_POD_NAME
      valueFrom:
        fieldRef:
          apiVersion: v1
          fieldPath: metadata.name
    - name: FINGERPOST_POD_IP
      valueFrom:
        fieldRef:
          apiVersion: v1
          fieldPath: status.podIP
    resources:
      requests:
        cpu: "100m"
        memory: "64Mi"
    restartPolicy: Always
    volumeMounts:
    - name: fingerpost-sockets
      readOnly: true
      mountPath: /run/fingerpost
    startupProbe:
      httpGet:
        path: /waits-for-the-fingerpost-agent-of-this-node
        port: 15002
      periodSeconds: 1
      failureThreshold: 2147483647
    terminationMessagePolicy: FallbackToLogsOnError
    securityContext:
      capabilities:
        drop:
        - ALL
      privileged: false
      runAsUser: 15001
      runAsGroup: 15001
      runAsNonRoot: true
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      seccompProfile:
        type: RuntimeDefault
  containers:
  - name: app
    image: app:1
  volumes:
  - name: fingerpost-sockets
    hostPath:
      path: /run/fingerpost
      type: DirectoryOrCreate
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: shop
spec:
  replicas: 3
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web # what the Service selects
        fingerpost.dev/inject: envoy
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets
    spec:
      initContainers:
      - name: fingerpost-envoy
        image: docker.io/envoyproxy/envoy:distroless-v1.40.2
        command:
        - /usr/local/bin/envoy
        args:
        - "--config-yaml"
        - '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}'
        - "--disable-hot-restart"
        - "--drain-strategy"
        - immediate
        - "--concurrency"
        - "2"
        - "--log-level"
        - warning
        - "--drain-time-s"
        - "315360000"
        env:
        - name: FINGERPOST_POD_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        - name: FINGERPOST_POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: FINGERPOST_POD_IP
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: status.podIP
        resources:
          requests:
            cpu: "100m"
            memory: "64Mi"
        restartPolicy: Always
        volumeMounts:
        - name: fingerpost-sockets
          readOnly: true
          mountPath: /run/fingerpost
        startupProbe:
          httpGet:
            path: /waits-for-the-fingerpost-agent-of-this-node
            port: 15002
          periodSeconds: 1
          failureThreshold: 2147483647
        terminationMessagePolicy: FallbackToLogsOnError
        securityContext:
          capabilities:
            drop:
            - ALL
          privileged: false
          runAsUser: 15001
          runAsGroup: 15001
          runAsNonRoot: true
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          seccompProfile:
            type: RuntimeDefault
      # The two of them talk over loopback.
      containers:
      - name: app
        image: app:1
        ports:
        - name: grpc
          containerPort: 50051
      - name: cache
        image: cache:1
      volumes:
      - name: fingerpost-sockets
        hostPath:
          path: /run/fingerpost
          type: DirectoryOrCreate
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db, fingerpost.dev/inject: envoy}, annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets}}
    spec:
      initContainers:
      - name: fingerpost-envoy
        image: docker.io/envoyproxy/envoy:distroless-v1.40.2
        command:
        - /usr/local/bin/envoy
        args:
        - "--config-yaml"
        - '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}'
        - "--disable-hot-restart"
        - "--drain-strategy"
        - immediate
        - "--concurrency"
        - "2"
        - "--log-level"
        - warning
        - "--drain-time-s"
        - "315360000"
        env:
        - name: FINGERPOST_POD_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        - name: FINGERPOST_POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: FINGERPOST_POD_IP
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: status.podIP
        resources:
          requests:
            cpu: "100m"
            memory: "64Mi"
        restartPolicy: Always
        volumeMounts:
        - name: fingerpost-sockets
          readOnly: true
          mountPath: /run/fingerpost
        startupProbe:
          httpGet:
            path: /waits-for-the-fingerpost-agent-of-this-node
            port: 15002
          periodSeconds: 1
          failureThreshold: 2147483647
        terminationMessagePolicy: FallbackToLogsOnError
        securityContext:
          capabilities:
            drop:
            - ALL
          privileged: false
          runAsUser: 15001
          runAsGroup: 15001
          runAsNonRoot: true
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          seccompProfile:
            type: RuntimeDefault
      containers: [{name: app, image: "app:1"}]
      volumes:
      - name: fingerpost-sockets
        hostPath:
          path: /run/fingerpost
          type: DirectoryOrCreate
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: tail, namespace: shop}
spec:
  selector: {matchLabels: {app: tail}}
  template:
    metadata: {labels: {app: tail, fingerpost.dev/inject: envoy}, annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets}}
    spec: {initContainers: [{name: fingerpost-envoy, image: 'docker.io/envoyproxy/envoy:distroless-v1.40.2', command: [/usr/local/bin/envoy], args: ["--config-yaml", '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}', "--disable-hot-restart", "--drain-strategy", immediate, "--concurrency", "2", "--log-level", warning, "--drain-time-s", "315360000"], env: [{name: FINGERPOST_POD_NAMESPACE, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}}, {name: FINGERPOST_POD_NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}, {name: FINGERPOST_POD_IP, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}}], resources: {requests: {cpu: "100m", memory: "64Mi"}}, restartPolicy: Always, volumeMounts: [{name: fingerpost-sockets, readOnly: true, mountPath: /run/fingerpost}], startupProbe: {httpGet: {path: /waits-for-the-fingerpost-agent-of-this-node, port: 15002}, periodSeconds: 1, failureThreshold: 2147483647}, terminationMessagePolicy: FallbackToLogsOnError, securityContext: {capabilities: {drop: [ALL]}, privileged: false, runAsUser: 15001, runAsGroup: 15001, runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, seccompProfile: {type: RuntimeDefault}}}], containers: [{name: app, image: "app:1"}], tolerations: [{operator: Exists}], volumes: [{name: fingerpost-sockets, hostPath: {path: /run/fingerpost, type: DirectoryOrCreate}}]}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: old, namespace: shop}
spec:
  selector: {matchLabels: {app: old}}
  template:
    metadata: {labels: {app: old, fingerpost.dev/inject: envoy}, annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets}}
    spec: {initContainers: [{name: fingerpost-envoy, image: 'docker.io/envoyproxy/envoy:distroless-v1.40.2', command: [/usr/local/bin/envoy], args: ["--config-yaml", '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}', "--disable-hot-restart", "--drain-strategy", immediate, "--concurrency", "2", "--log-level", warning, "--drain-time-s", "315360000"], env: [{name: FINGERPOST_POD_NAMESPACE, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}}, {name: FINGERPOST_POD_NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}, {name: FINGERPOST_POD_IP, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}}], resources: {requests: {cpu: "100m", memory: "64Mi"}}, restartPolicy: Always, volumeMounts: [{name: fingerpost-sockets, readOnly: true, mountPath: /run/fingerpost}], startupProbe: {httpGet: {path: /waits-for-the-fingerpost-agent-of-this-node, port: 15002}, periodSeconds: 1, failureThreshold: 2147483647}, terminationMessagePolicy: FallbackToLogsOnError, securityContext: {capabilities: {drop: [ALL]}, privileged: false, runAsUser: 15001, runAsGroup: 15001, runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, seccompProfile: {type: RuntimeDefault}}}], containers: [{name: app, image: "app:1"}], volumes: [{name: fingerpost-sockets, hostPath: {path: /run/fingerpost, type: DirectoryOrCreate}}]}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: older, namespace: shop}
spec:
  selector: {app: older}
  template:
    metadata: {labels: {app: older, fingerpost.dev/inject: envoy}, annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets}}
    spec: {initContainers: [{name: fingerpost-envoy, image: 'docker.io/envoyproxy/envoy:distroless-v1.40.2', command: [/usr/local/bin/envoy], args: ["--config-yaml", '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}', "--disable-hot-restart", "--drain-strategy", immediate, "--concurrency", "2", "--log-level", warning, "--drain-time-s", "315360000"], env: [{name: FINGERPOST_POD_NAMESPACE, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}}, {name: FINGERPOST_POD_NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}, {name: FINGERPOST_POD_IP, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}}], resources: {requests: {cpu: "100m", memory: "64Mi"}}, restartPolicy: Always, volumeMounts: [{name: fingerpost-sockets, readOnly: true, mountPath: /run/fingerpost}], startupProbe: {httpGet: {path: /waits-for-the-fingerpost-agent-of-this-node, port: 15002}, periodSeconds: 1, failureThreshold: 2147483647}, terminationMessagePolicy: FallbackToLogsOnError, securityContext: {capabilities: {drop: [ALL]}, privileged: false, runAsUser: 15001, runAsGroup: 15001, runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, seccompProfile: {type: RuntimeDefault}}}], containers: [{name: app, image: "app:1"}], volumes: [{name: fingerpost-sockets, hostPath: {path: /run/fingerpost, type: DirectoryOrCreate}}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once, namespace: shop}
spec:
  template:
    spec:
      restartPolicy: Never
      initContainers:
      - name: fingerpost-envoy
        image: docker.io/envoyproxy/envoy:distroless-v1.40.2
        command:
        - /usr/local/bin/envoy
        args:
        - "--config-yaml"
        - '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}'
        - "--disable-hot-restart"
        - "--drain-strategy"
        - immediate
        - "--concurrency"
        - "2"
        - "--log-level"
        - warning
        - "--drain-time-s"
        - "315360000"
        env:
        - name: FINGERPOST_POD_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        - name: FINGERPOST_POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: FINGERPOST_POD_IP
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: status.podIP
        resources:
          requests:
            cpu: "100m"
            memory: "64Mi"
        restartPolicy: Always
        volumeMounts:
        - name: fingerpost-sockets
          readOnly: true
          mountPath: /run/fingerpost
        startupProbe:
          httpGet:
            path: /waits-for-the-fingerpost-agent-of-this-node
            port: 15002
          periodSeconds: 1
          failureThreshold: 2147483647
        terminationMessagePolicy: FallbackToLogsOnError
        securityContext:
          capabilities:
            drop:
            - ALL
          privileged: false
          runAsUser: 15001
          runAsGroup: 15001
          runAsNonRoot: true
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          seccompProfile:
            type: RuntimeDefault
      containers: [{name: app, image: "app:1", command: [/app, --once]}]
      volumes:
      - name: fingerpost-sockets
        hostPath:
          path: /run/fingerpost
          type: DirectoryOrCreate
    metadata:
      labels:
        fingerpost.dev/inject: envoy
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly, namespace: shop}
spec:
  schedule: "0 3 * * *"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          initContainers:
          - name: fingerpost-envoy
            image: docker.io/envoyproxy/envoy:distroless-v1.40.2
            command:
            - /usr/local/bin/envoy
            args:
            - "--config-yaml"
            - '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}'
            - "--disable-hot-restart"
            - "--drain-strategy"
            - immediate
            - "--concurrency"
            - "2"
            - "--log-level"
            - warning
            - "--drain-time-s"
            - "315360000"
            env:
            - name: FINGERPOST_POD_NAMESPACE
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.namespace
            - name: FINGERPOST_POD_NAME
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.name
            - name: FINGERPOST_POD_IP
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: status.podIP
            resources:
              requests:
                cpu: "100m"
                memory: "64Mi"
            restartPolicy: Always
            volumeMounts:
            - name: fingerpost-sockets
              readOnly: true
              mountPath: /run/fingerpost
            startupProbe:
              httpGet:
                path: /waits-for-the-fingerpost-agent-of-this-node
                port: 15002
              periodSeconds: 1
              failureThreshold: 2147483647
            terminationMessagePolicy: FallbackToLogsOnError
            securityContext:
              capabilities:
                drop:
                - ALL
              privileged: false
              runAsUser: 15001
              runAsGroup: 15001
              runAsNonRoot: true
              readOnlyRootFilesystem: true
              allowPrivilegeEscalation: false
              seccompProfile:
                type: RuntimeDefault
          containers: [{name: app, image: "app:1"}]
          volumes:
          - name: fingerpost-sockets
            hostPath:
              path: /run/fingerpost
              type: DirectoryOrCreate
        metadata:
          labels:
            fingerpost.dev/inject: envoy
          annotations:
            cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets
---
apiVersion: v1
kind: PodTemplate
metadata: {name: shape, namespace: shop}
template:
  metadata: {labels: {app: shape, fingerpost.dev/inject: envoy}, annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: fingerpost-sockets}}
  spec: {initContainers: [{name: fingerpost-envoy, image: 'docker.io/envoyproxy/envoy:distroless-v1.40.2', command: [/usr/local/bin/envoy], args: ["--config-yaml", '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"6","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"30s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"server.memory_physical_size"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\.([a-z_]+|[cl]ds\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\.keepalive_timeout|outlier_detection\\.ejections_.*|ssl\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\.errors|logs_dropped|grpc\\.(success|failure|total))"}},{"safe_regex":{"regex":"cluster\\.(tunnel/|tcp/)127_[0-9_]+(/raw)?\\.(upstream_rq_active|upstream_cx_tx_bytes_total|upstream_cx_rx_bytes_total)|cluster\\.tunnel[^.]*raw\\.upstream_cx_destroy_local"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","watchdogs":{"main_thread_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"},"worker_watchdog":{"miss_timeout":"60s","megamiss_timeout":"60s"}},"layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":"1","fingerpost.access_log":0,"fingerpost.fallback":100,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"lease","rtds_layer":{"name":"fingerpost-lease","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"overload_manager":{"refresh_interval":"5s","resource_monitors":[{"name":"max-heap","typed_config":{"@type":"type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig","max_heap_size_bytes":"2147483648"}}],"actions":[{"name":"envoy.overload_actions.shrink_heap","triggers":[{"name":"max-heap","threshold":{}}]}]},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}', "--disable-hot-restart", "--drain-strategy", immediate, "--concurrency", "2", "--log-level", warning, "--drain-time-s", "315360000"], env: [{name: FINGERPOST_POD_NAMESPACE, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}}, {name: FINGERPOST_POD_NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}, {name: FINGERPOST_POD_IP, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}}], resources: {requests: {cpu: "100m", memory: "64Mi"}}, restartPolicy: Always, volumeMounts: [{name: fingerpost-sockets, readOnly: true, mountPath: /run/fingerpost}], startupProbe: {httpGet: {path: /waits-for-the-fingerpost-agent-of-this-node, port: 15002}, periodSeconds: 1, failureThreshold: 2147483647}, terminationMessagePolicy: FallbackToLogsOnError, securityContext: {capabilities: {drop: [ALL]}, privileged: false, runAsUser: 15001, runAsGroup: 15001, runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, seccompProfile: {type: RuntimeDefault}}}], containers: [{name: app, image: "app:1"}], volumes: [{name: fingerpost-sockets, hostPath: {path: /run/fingerpost, type: DirectoryOrCreate}}]}
