# Written by "fingerpost inject --policies" (daemonset/injection), not by hand.
# fingerpost-inject changes pods that are created with the label fingerpost.dev/inject:
# envoy or grpc, or without it in a namespace with the label. The validating policy of that name refuses, and says why, what the
# first one leaves alone, and pods that ask for injection and come without it: a pod
# without its sidecar might fail at its first call, where nobody looks for the cause.
# fingerpost-inject-workloads carries the label of a workload over to its pods, and
# warns where that has no effect. The policies fingerpost-inject-tls and
# fingerpost-inject-tls-workloads do the same for the label fingerpost.dev/tls.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: '!object.metadata.?annotations[?''kubernetes.io/config.mirror''].hasValue()'
    name: not-mirror
  - expression: '!(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name
      == ''fingerpost-sockets''))'
    name: not-injected
  matchConstraints:
    matchPolicy: Equivalent
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - pods
  mutations:
  - jsonPatch:
      expression: |-
        variables.refused ? [] :
        (has(object.metadata.labels) && 'fingerpost.dev/inject' in object.metadata.labels ? [] : (has(object.metadata.labels) ? [] : [JSONPatch{op: 'add', path: '/metadata/labels', value: {}}]) + [
          JSONPatch{op: 'add', path: '/metadata/labels/fingerpost.dev~1inject', value: variables.mode}
        ]) +
        (variables.connection == 'tls' ? [] : (has(object.metadata.annotations) ? [] : [JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}]) + [
          JSONPatch{op: 'add', path: '/metadata/annotations/cluster-autoscaler.kubernetes.io~1safe-to-evict-local-volumes', value: variables.annotations[?'cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes'].orValue('') == '' ? 'fingerpost-sockets' :
            'fingerpost-sockets' in variables.annotations[?'cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes'].orValue('').split(',') ? variables.annotations[?'cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes'].orValue('') : variables.annotations[?'cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes'].orValue('') + ',fingerpost-sockets'}
        ]) +
        (has(object.spec.volumes) ? [] : [JSONPatch{op: 'add', path: '/spec/volumes', value: []}]) + [
          JSONPatch{op: 'add', path: '/spec/volumes/-', value: variables.connection == 'tls' ?
            {
              'name': dyn('fingerpost-sockets'),
              'projected': dyn({
                'defaultMode': dyn(420),
                'sources': dyn([
                  dyn({
                    'serviceAccountToken': dyn({
                      'audience': dyn('fingerpost'),
                      'expirationSeconds': dyn(3600),
                      'path': dyn('token')
                    })
                  }),
                  dyn({
                    'configMap': dyn({
                      'name': dyn('fingerpost-ca')
                    })
                  })
                ])
              })
            } :
            {
              'hostPath': dyn({
                'path': dyn('/run/fingerpost'),
                'type': dyn('DirectoryOrCreate')
              }),
              'name': dyn('fingerpost-sockets')
            }}
        ] +
        (!variables.getsTLS || variables.connection == 'tls' ? [] : [
          JSONPatch{op: 'add', path: '/spec/volumes/-', value: {
            'name': dyn('fingerpost-token'),
            'projected': dyn({
              'defaultMode': dyn(420),
              'sources': dyn([
                dyn({
                  'serviceAccountToken': dyn({
                    'audience': dyn('fingerpost'),
                    'expirationSeconds': dyn(3600),
                    'path': dyn('token')
                  })
                })
              ])
            })
          }}
        ]) +
        (variables.mode != 'envoy' ? [] : (has(object.spec.initContainers) ? [] : [JSONPatch{op: 'add', path: '/spec/initContainers', value: []}]) + [
          JSONPatch{op: 'add', path: '/spec/initContainers/0', value: variables.getsTLS ? {
            'args': dyn([
              dyn('--config-yaml'),
              dyn(variables.connection == 'tls' ?
                '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"3","fingerpost.dev/stats":"calls","fingerpost.dev/tls":"$(FINGERPOST_POD_UID)","fingerpost.dev/unknown":"$(FINGERPOST_NODE_IP)@/run/fingerpost"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"5s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"socket_address":{"address":"$(FINGERPOST_NODE_IP)","port_value":9643}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"authorization","value":"Bearer %FILE_CONTENT(/run/fingerpost/token:/run/fingerpost)%"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}],"formatters":[{"name":"envoy.formatter.file_content","typed_config":{"@type":"type.googleapis.com/envoy.extensions.formatter.file_content.v3.FileContent"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}},"transport_socket":{"name":"envoy.transport_sockets.tls","typed_config":{"@type":"type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext","common_tls_context":{"tls_params":{"tls_minimum_protocol_version":"TLSv1_3","tls_maximum_protocol_version":"TLSv1_3"},"combined_validation_context":{"default_validation_context":{"match_typed_subject_alt_names":[{"san_type":"IP_ADDRESS","matcher":{"exact":"$(FINGERPOST_NODE_IP)"}}]},"validation_context_sds_secret_config":{"name":"ca","sds_config":{"path_config_source":{"path":"/run/fingerpost/sds.json","watched_directory":{"path":"/run/fingerpost"}},"resource_api_version":"V3"}}},"alpn_protocols":["h2"]}}}},{"name":"unknown","type":"STATIC","connect_timeout":"5s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"socket_address":{"address":"$(FINGERPOST_NODE_IP)","port_value":9643}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}},{"append":{"header":{"key":"authorization","value":"Bearer %FILE_CONTENT(/run/fingerpost/token:/run/fingerpost)%"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}],"formatters":[{"name":"envoy.formatter.file_content","typed_config":{"@type":"type.googleapis.com/envoy.extensions.formatter.file_content.v3.FileContent"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}},"transport_socket":{"name":"envoy.transport_sockets.tls","typed_config":{"@type":"type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext","common_tls_context":{"tls_params":{"tls_minimum_protocol_version":"TLSv1_3","tls_maximum_protocol_version":"TLSv1_3"},"combined_validation_context":{"default_validation_context":{"match_typed_subject_alt_names":[{"san_type":"IP_ADDRESS","matcher":{"exact":"$(FINGERPOST_NODE_IP)"}}]},"validation_context_sds_secret_config":{"name":"ca","sds_config":{"path_config_source":{"path":"/run/fingerpost/sds.json","watched_directory":{"path":"/run/fingerpost"}},"resource_api_version":"V3"}}},"alpn_protocols":["h2"]},"sni":"unknown.fingerpost"}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"0s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"0s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\\\.([a-z_]+|[cl]ds\\\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\\\.keepalive_timeout|outlier_detection\\\\.ejections_.*|ssl\\\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\\\.errors|logs_dropped|grpc\\\\.(success|failure|total))"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":true,"fingerpost.access_log":0,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}' :
                '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"3","fingerpost.dev/stats":"calls","fingerpost.dev/tls":"$(FINGERPOST_POD_UID)","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"authorization","value":"Bearer %FILE_CONTENT(/run/fingerpost-token/token:/run/fingerpost-token)%"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}],"formatters":[{"name":"envoy.formatter.file_content","typed_config":{"@type":"type.googleapis.com/envoy.extensions.formatter.file_content.v3.FileContent"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"0s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"0s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\\\.([a-z_]+|[cl]ds\\\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\\\.keepalive_timeout|outlier_detection\\\\.ejections_.*|ssl\\\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\\\.errors|logs_dropped|grpc\\\\.(success|failure|total))"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":true,"fingerpost.access_log":0,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}'),
              dyn('--disable-hot-restart'),
              dyn('--drain-strategy'),
              dyn('immediate'),
              dyn('--concurrency'),
              dyn('2'),
              dyn('--log-level'),
              dyn('warning')
            ]),
            'command': dyn([
              dyn('/usr/local/bin/envoy')
            ]),
            'env': dyn(variables.connection == 'tls' ?
              [
                dyn({
                  'name': dyn('FINGERPOST_POD_NAMESPACE'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.namespace')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_NAME'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.name')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_IP'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('status.podIP')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_NODE_IP'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('status.hostIP')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_UID'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.uid')
                    })
                  })
                })
              ] :
              [
                dyn({
                  'name': dyn('FINGERPOST_POD_NAMESPACE'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.namespace')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_NAME'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.name')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_IP'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('status.podIP')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_UID'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.uid')
                    })
                  })
                })
              ]),
            'image': dyn(variables.annotations[?'fingerpost.dev/sidecar-image'].orValue(variables.image)),
            'name': dyn('fingerpost-envoy'),
            'ports': dyn([
              dyn({
                'containerPort': dyn(15008),
                'name': dyn('fingerpost-tls'),
                'protocol': dyn('TCP')
              })
            ]),
            'resources': dyn({
              'requests': dyn({
                'cpu': variables.annotations[?'fingerpost.dev/sidecar-cpu-request'].orValue('10m'),
                'memory': variables.annotations[?'fingerpost.dev/sidecar-memory-request'].orValue('64Mi')
              }),
              ?'limits': size(variables.limits) > 0 ? optional.of(dyn(variables.limits)) : optional.none()
            }),
            'restartPolicy': dyn('Always'),
            'securityContext': dyn({
              'allowPrivilegeEscalation': dyn(false),
              'capabilities': dyn({
                'drop': dyn([
                  dyn('ALL')
                ])
              }),
              'privileged': dyn(false),
              'readOnlyRootFilesystem': dyn(true),
              'runAsGroup': dyn(15001),
              'runAsNonRoot': dyn(true),
              'runAsUser': dyn(15001),
              'seccompProfile': dyn({
                'type': dyn('RuntimeDefault')
              })
            }),
            'startupProbe': dyn({
              'failureThreshold': dyn(2147483647),
              'httpGet': dyn({
                'path': dyn('/waits-for-the-fingerpost-agent-of-this-node'),
                'port': dyn(15002)
              }),
              'periodSeconds': dyn(1)
            }),
            'terminationMessagePolicy': dyn('FallbackToLogsOnError'),
            'volumeMounts': dyn(variables.connection == 'tls' ?
              [
                dyn({
                  'mountPath': dyn('/run/fingerpost'),
                  'name': dyn('fingerpost-sockets'),
                  'readOnly': dyn(true)
                })
              ] :
              [
                dyn({
                  'mountPath': dyn('/run/fingerpost'),
                  'name': dyn('fingerpost-sockets'),
                  'readOnly': dyn(true)
                }),
                dyn({
                  'mountPath': dyn('/run/fingerpost-token'),
                  'name': dyn('fingerpost-token'),
                  'readOnly': dyn(true)
                })
              ])
          } : {
            'args': dyn([
              dyn('--config-yaml'),
              dyn(variables.connection == 'tls' ?
                '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"3","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"$(FINGERPOST_NODE_IP)@/run/fingerpost"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"5s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"socket_address":{"address":"$(FINGERPOST_NODE_IP)","port_value":9643}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"authorization","value":"Bearer %FILE_CONTENT(/run/fingerpost/token:/run/fingerpost)%"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}],"formatters":[{"name":"envoy.formatter.file_content","typed_config":{"@type":"type.googleapis.com/envoy.extensions.formatter.file_content.v3.FileContent"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}},"transport_socket":{"name":"envoy.transport_sockets.tls","typed_config":{"@type":"type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext","common_tls_context":{"tls_params":{"tls_minimum_protocol_version":"TLSv1_3","tls_maximum_protocol_version":"TLSv1_3"},"combined_validation_context":{"default_validation_context":{"match_typed_subject_alt_names":[{"san_type":"IP_ADDRESS","matcher":{"exact":"$(FINGERPOST_NODE_IP)"}}]},"validation_context_sds_secret_config":{"name":"ca","sds_config":{"path_config_source":{"path":"/run/fingerpost/sds.json","watched_directory":{"path":"/run/fingerpost"}},"resource_api_version":"V3"}}},"alpn_protocols":["h2"]}}}},{"name":"unknown","type":"STATIC","connect_timeout":"5s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"socket_address":{"address":"$(FINGERPOST_NODE_IP)","port_value":9643}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}},{"append":{"header":{"key":"authorization","value":"Bearer %FILE_CONTENT(/run/fingerpost/token:/run/fingerpost)%"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}],"formatters":[{"name":"envoy.formatter.file_content","typed_config":{"@type":"type.googleapis.com/envoy.extensions.formatter.file_content.v3.FileContent"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}},"transport_socket":{"name":"envoy.transport_sockets.tls","typed_config":{"@type":"type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext","common_tls_context":{"tls_params":{"tls_minimum_protocol_version":"TLSv1_3","tls_maximum_protocol_version":"TLSv1_3"},"combined_validation_context":{"default_validation_context":{"match_typed_subject_alt_names":[{"san_type":"IP_ADDRESS","matcher":{"exact":"$(FINGERPOST_NODE_IP)"}}]},"validation_context_sds_secret_config":{"name":"ca","sds_config":{"path_config_source":{"path":"/run/fingerpost/sds.json","watched_directory":{"path":"/run/fingerpost"}},"resource_api_version":"V3"}}},"alpn_protocols":["h2"]},"sni":"unknown.fingerpost"}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"0s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"0s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\\\.([a-z_]+|[cl]ds\\\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\\\.keepalive_timeout|outlier_detection\\\\.ejections_.*|ssl\\\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\\\.errors|logs_dropped|grpc\\\\.(success|failure|total))"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":true,"fingerpost.access_log":0,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}' :
                '{"node":{"id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","cluster":"$(FINGERPOST_POD_NAMESPACE)","metadata":{"fingerpost.dev/calls":"1.40","fingerpost.dev/clusters":"on-demand","fingerpost.dev/redirect":"true","fingerpost.dev/shape":"3","fingerpost.dev/stats":"calls","fingerpost.dev/unknown":"/run/fingerpost/unknown.sock"}},"static_resources":{"listeners":[{"name":"ready","address":{"socket_address":{"address":"$(FINGERPOST_POD_IP)","port_value":15002}},"filter_chains":[{"filters":[{"name":"envoy.filters.network.http_connection_manager","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager","stat_prefix":"ready","route_config":{"virtual_hosts":[{"name":"ready","domains":["*"],"routes":[{"match":{"prefix":"/"},"direct_response":{"status":200}}]}]},"http_filters":[{"name":"envoy.filters.http.router","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}],"clusters":[{"name":"fingerpost","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"fingerpost","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/ads.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{"connection_keepalive":{"interval":"30s","timeout":"10s"}}}}}},{"name":"unknown","type":"STATIC","connect_timeout":"1s","load_assignment":{"cluster_name":"unknown","endpoints":[{"lb_endpoints":[{"endpoint":{"address":{"pipe":{"path":"/run/fingerpost/unknown.sock"}}}}]}]},"typed_extension_protocol_options":{"envoy.extensions.upstreams.http.v3.HttpProtocolOptions":{"@type":"type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions","explicit_http_config":{"http2_protocol_options":{}},"http_filters":[{"name":"envoy.filters.http.header_mutation","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation","mutations":{"request_mutations":[{"append":{"header":{"key":"fingerpost-node","value":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)"},"append_action":"OVERWRITE_IF_EXISTS_OR_ADD"}}]}}},{"name":"envoy.filters.http.upstream_codec","typed_config":{"@type":"type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"}}]}}}]},"dynamic_resources":{"lds_config":{"ads":{},"initial_fetch_timeout":"0s","resource_api_version":"V3"},"cds_config":{"ads":{},"initial_fetch_timeout":"0s","resource_api_version":"V3"},"ads_config":{"api_type":"DELTA_GRPC","transport_api_version":"V3","grpc_services":[{"envoy_grpc":{"cluster_name":"fingerpost","retry_policy":{"retry_back_off":{"base_interval":"0.050s","max_interval":"0.500s"}}}}],"set_node_on_first_message_only":true}},"cluster_manager":{"enable_deferred_cluster_creation":true},"stats_sinks":[{"name":"envoy.stat_sinks.metrics_service","typed_config":{"@type":"type.googleapis.com/envoy.config.metrics.v3.MetricsServiceConfig","grpc_service":{"envoy_grpc":{"cluster_name":"fingerpost"}},"transport_api_version":"V3","report_counters_as_deltas":false,"emit_tags_as_labels":true,"histogram_emit_mode":"HISTOGRAM"}}],"deferred_stat_options":{"enable_deferred_creation_stats":true},"stats_config":{"stats_matcher":{"inclusion_list":{"patterns":[{"prefix":"calls."},{"prefix":"server.uptime"},{"prefix":"control_plane."},{"safe_regex":{"regex":"(cluster|listener)_manager\\\\.([a-z_]+|[cl]ds\\\\.(update_(attempt|success|failure)|version_text))"}},{"safe_regex":{"regex":".*\\\\.(upstream_rq_retry.*|upstream_rq_timeout|upstream_rq_pending_overflow|upstream_cx_connect_(fail|timeout)|upstream_cx_overflow|upstream_cx_close_notify|http2\\\\.keepalive_timeout|outlier_detection\\\\.ejections_.*|ssl\\\\.(connection_error|fail_.*)|update_rejected|init_fetch_timeout|lua\\\\.errors|logs_dropped|grpc\\\\.(success|failure|total))"}}]}},"histogram_bucket_settings":[{"match":{"prefix":"calls.duration_ms."},"buckets":[0.6,1,2,5,10,25,50,100,250,500,1000,2000,10000,50000],"bins":10},{"match":{"prefix":"calls.duration."},"buckets":[600,1000,2000,5000,10000,25000,50000,100000,250000,500000,1000000,2000000,10000000,50000000],"bins":10}]},"stats_flush_interval":"5s","stats_eviction_interval":"2820s","layered_runtime":{"layers":[{"name":"static","static_layer":{"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded":true,"fingerpost.access_log":0,"fingerpost.tap":0,"overload.premature_reset_total_stream_count":4294967295}},{"name":"agent","rtds_layer":{"name":"fingerpost/$(FINGERPOST_POD_NAME)","rtds_config":{"ads":{},"initial_fetch_timeout":"1s","resource_api_version":"V3"}}},{"name":"admin","admin_layer":{}}]},"admin":{"address":{"pipe":{"path":"@fingerpost-envoy"}}},"inline_headers":[{"inline_header_name":"fingerpost-to"},{"inline_header_name":"fingerpost-retry","inline_header_type":"RESPONSE_HEADER"}]}'),
              dyn('--disable-hot-restart'),
              dyn('--drain-strategy'),
              dyn('immediate'),
              dyn('--concurrency'),
              dyn('2'),
              dyn('--log-level'),
              dyn('warning')
            ]),
            'command': dyn([
              dyn('/usr/local/bin/envoy')
            ]),
            'env': dyn(variables.connection == 'tls' ?
              [
                dyn({
                  'name': dyn('FINGERPOST_POD_NAMESPACE'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.namespace')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_NAME'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.name')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_IP'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('status.podIP')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_NODE_IP'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('status.hostIP')
                    })
                  })
                })
              ] :
              [
                dyn({
                  'name': dyn('FINGERPOST_POD_NAMESPACE'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.namespace')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_NAME'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('metadata.name')
                    })
                  })
                }),
                dyn({
                  'name': dyn('FINGERPOST_POD_IP'),
                  'valueFrom': dyn({
                    'fieldRef': dyn({
                      'apiVersion': dyn('v1'),
                      'fieldPath': dyn('status.podIP')
                    })
                  })
                })
              ]),
            'image': dyn(variables.annotations[?'fingerpost.dev/sidecar-image'].orValue(variables.image)),
            'name': dyn('fingerpost-envoy'),
            'resources': dyn({
              'requests': dyn({
                'cpu': variables.annotations[?'fingerpost.dev/sidecar-cpu-request'].orValue('10m'),
                'memory': variables.annotations[?'fingerpost.dev/sidecar-memory-request'].orValue('64Mi')
              }),
              ?'limits': size(variables.limits) > 0 ? optional.of(dyn(variables.limits)) : optional.none()
            }),
            'restartPolicy': dyn('Always'),
            'securityContext': dyn({
              'allowPrivilegeEscalation': dyn(false),
              'capabilities': dyn({
                'drop': dyn([
                  dyn('ALL')
                ])
              }),
              'privileged': dyn(false),
              'readOnlyRootFilesystem': dyn(true),
              'runAsGroup': dyn(15001),
              'runAsNonRoot': dyn(true),
              'runAsUser': dyn(15001),
              'seccompProfile': dyn({
                'type': dyn('RuntimeDefault')
              })
            }),
            'startupProbe': dyn({
              'failureThreshold': dyn(2147483647),
              'httpGet': dyn({
                'path': dyn('/waits-for-the-fingerpost-agent-of-this-node'),
                'port': dyn(15002)
              }),
              'periodSeconds': dyn(1)
            }),
            'terminationMessagePolicy': dyn('FallbackToLogsOnError'),
            'volumeMounts': dyn([
              dyn({
                'mountPath': dyn('/run/fingerpost'),
                'name': dyn('fingerpost-sockets'),
                'readOnly': dyn(true)
              })
            ])
          }}
        ]) +
        (variables.mode != 'grpc' || !has(object.spec.initContainers) ? [] :
          (variables.connection == 'tls' ?
          object.spec.initContainers.transformList(i, c, !has(c.env), JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env', value: []}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_POD_NAMESPACE'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('metadata.namespace')
              })
            })
          }}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_POD_NAME'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('metadata.name')
              })
            })
          }}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_NODE_IP'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('status.hostIP')
              })
            })
          }}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env/-', value: {
            'name': dyn('GRPC_XDS_BOOTSTRAP_CONFIG'),
            'value': dyn('{"node":{"cluster":"$(FINGERPOST_POD_NAMESPACE)","id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","locality":{},"metadata":{"fingerpost.dev/clusters":"all","fingerpost.dev/shape":"3"}},"xds_servers":[{"call_creds":[{"config":{"jwt_token_file":"/run/fingerpost/token"},"type":"jwt_token_file"}],"channel_creds":[{"config":{"ca_certificate_file":"/run/fingerpost/ca.crt","refresh_interval":"600s"},"type":"tls"}],"server_features":["xds_v3","ignore_resource_deletion"],"server_uri":"dns:///$(FINGERPOST_NODE_IP):9643"},{"call_creds":[{"config":{"jwt_token_file":"/run/fingerpost/token"},"type":"jwt_token_file"}],"channel_creds":[{"config":{"ca_certificate_file":"/run/fingerpost/ca.crt","refresh_interval":"600s"},"type":"tls"}],"server_features":["xds_v3","ignore_resource_deletion"],"server_uri":"dns:///[$(FINGERPOST_NODE_IP)]:9643"}]}')
          }}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env/-', value: {
            'name': dyn('GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS'),
            'value': dyn('true')
          }}) :
          object.spec.initContainers.transformList(i, c, !has(c.env), JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env', value: []}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_POD_NAMESPACE'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('metadata.namespace')
              })
            })
          }}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_POD_NAME'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('metadata.name')
              })
            })
          }}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/env/-', value: {
            'name': dyn('GRPC_XDS_BOOTSTRAP_CONFIG'),
            'value': dyn('{"node":{"cluster":"$(FINGERPOST_POD_NAMESPACE)","id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","locality":{},"metadata":{"fingerpost.dev/clusters":"all","fingerpost.dev/shape":"3"}},"xds_servers":[{"channel_creds":[{"type":"insecure"}],"server_features":["xds_v3","ignore_resource_deletion"],"server_uri":"unix:///run/fingerpost/ads.sock"}]}')
          }})) +
          object.spec.initContainers.transformList(i, c, !has(c.volumeMounts), JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/volumeMounts', value: []}) +
          object.spec.initContainers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/initContainers/' + string(i) + '/volumeMounts/-', value: {
            'mountPath': dyn('/run/fingerpost'),
            'name': dyn('fingerpost-sockets'),
            'readOnly': dyn(true)
          }})) +
        (variables.mode != 'grpc' || !has(object.spec.containers) ? [] :
          (variables.connection == 'tls' ?
          object.spec.containers.transformList(i, c, !has(c.env), JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env', value: []}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_POD_NAMESPACE'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('metadata.namespace')
              })
            })
          }}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_POD_NAME'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('metadata.name')
              })
            })
          }}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_NODE_IP'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('status.hostIP')
              })
            })
          }}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env/-', value: {
            'name': dyn('GRPC_XDS_BOOTSTRAP_CONFIG'),
            'value': dyn('{"node":{"cluster":"$(FINGERPOST_POD_NAMESPACE)","id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","locality":{},"metadata":{"fingerpost.dev/clusters":"all","fingerpost.dev/shape":"3"}},"xds_servers":[{"call_creds":[{"config":{"jwt_token_file":"/run/fingerpost/token"},"type":"jwt_token_file"}],"channel_creds":[{"config":{"ca_certificate_file":"/run/fingerpost/ca.crt","refresh_interval":"600s"},"type":"tls"}],"server_features":["xds_v3","ignore_resource_deletion"],"server_uri":"dns:///$(FINGERPOST_NODE_IP):9643"},{"call_creds":[{"config":{"jwt_token_file":"/run/fingerpost/token"},"type":"jwt_token_file"}],"channel_creds":[{"config":{"ca_certificate_file":"/run/fingerpost/ca.crt","refresh_interval":"600s"},"type":"tls"}],"server_features":["xds_v3","ignore_resource_deletion"],"server_uri":"dns:///[$(FINGERPOST_NODE_IP)]:9643"}]}')
          }}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env/-', value: {
            'name': dyn('GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS'),
            'value': dyn('true')
          }}) :
          object.spec.containers.transformList(i, c, !has(c.env), JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env', value: []}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_POD_NAMESPACE'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('metadata.namespace')
              })
            })
          }}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env/-', value: {
            'name': dyn('FINGERPOST_POD_NAME'),
            'valueFrom': dyn({
              'fieldRef': dyn({
                'apiVersion': dyn('v1'),
                'fieldPath': dyn('metadata.name')
              })
            })
          }}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/env/-', value: {
            'name': dyn('GRPC_XDS_BOOTSTRAP_CONFIG'),
            'value': dyn('{"node":{"cluster":"$(FINGERPOST_POD_NAMESPACE)","id":"$(FINGERPOST_POD_NAMESPACE)/$(FINGERPOST_POD_NAME)","locality":{},"metadata":{"fingerpost.dev/clusters":"all","fingerpost.dev/shape":"3"}},"xds_servers":[{"channel_creds":[{"type":"insecure"}],"server_features":["xds_v3","ignore_resource_deletion"],"server_uri":"unix:///run/fingerpost/ads.sock"}]}')
          }})) +
          object.spec.containers.transformList(i, c, !has(c.volumeMounts), JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/volumeMounts', value: []}) +
          object.spec.containers.transformList(i, c, JSONPatch{op: 'add', path: '/spec/containers/' + string(i) + '/volumeMounts/-', value: {
            'mountPath': dyn('/run/fingerpost'),
            'name': dyn('fingerpost-sockets'),
            'readOnly': dyn(true)
          }}))
    patchType: JSONPatch
  reinvocationPolicy: Never
  variables:
  - expression: '''docker.io/envoyproxy/envoy:distroless-v1.40.0'''
    name: image
  - expression: object.metadata.?labels[?'fingerpost.dev/inject'].orValue(namespaceObject.metadata.?labels[?'fingerpost.dev/inject'].orValue(''))
    name: mode
  - expression: |-
      object.metadata.?annotations[?'fingerpost.dev/agent-connection'].orValue(
        namespaceObject.metadata.?annotations[?'fingerpost.dev/agent-connection'].orValue(
          namespaceObject.metadata.?labels[?'pod-security.kubernetes.io/enforce'].orValue('') in ['baseline', 'restricted'] ? 'tls' : 'socket'))
    name: connection
  - expression: |-
      (!(variables.mode in ['envoy', 'grpc'])) ||
      (object.spec.?os.name.orValue('') == 'windows' || object.spec.?nodeSelector[?'kubernetes.io/os'].orValue('') == 'windows') ||
      (variables.mode == 'envoy' && has(object.spec.hostNetwork) && object.spec.hostNetwork) ||
      (variables.mode == 'envoy' && (has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == 'fingerpost-sockets')) != ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name == 'fingerpost-envoy') || variables.mode == 'grpc' && ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name == 'fingerpost-envoy')) ||
      (variables.mode == 'envoy' && ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).filter(c, c.name != 'fingerpost-envoy').exists(c, has(c.ports) && c.ports.exists(p, p.containerPort in [15001, 15002] && (!has(p.protocol) || p.protocol == 'TCP')))) ||
      (variables.mode == 'envoy' && object.spec.?securityContext.runAsUser.orValue(-1) == 15001) ||
      (variables.mode == 'envoy' && ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).filter(c, c.name != 'fingerpost-envoy').exists(c, c.?securityContext.runAsUser.orValue(-1) == 15001)) ||
      (variables.mode == 'grpc' && !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == 'fingerpost-sockets')) && ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).filter(c, c.name != 'fingerpost-envoy').exists(c, has(c.env) && c.env.exists(e, e.name in ['GRPC_XDS_BOOTSTRAP_CONFIG', 'GRPC_XDS_BOOTSTRAP']))) ||
      (variables.mode == 'grpc' && !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == 'fingerpost-sockets')) && ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).filter(c, c.name != 'fingerpost-envoy').exists(c, has(c.volumeMounts) && c.volumeMounts.exists(m, m.mountPath == '/run/fingerpost'))) ||
      (!(variables.connection in ['socket', 'tls'])) ||
      (!object.metadata.?annotations[?'fingerpost.dev/sidecar-image'].orValue('x').matches('^[^\\s]+$')) ||
      (!isQuantity(object.metadata.?annotations[?'fingerpost.dev/sidecar-cpu-request'].orValue('1'))) ||
      (!isQuantity(object.metadata.?annotations[?'fingerpost.dev/sidecar-memory-request'].orValue('1'))) ||
      (!isQuantity(object.metadata.?annotations[?'fingerpost.dev/sidecar-cpu-limit'].orValue('1'))) ||
      (!isQuantity(object.metadata.?annotations[?'fingerpost.dev/sidecar-memory-limit'].orValue('1'))) ||
      (((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name == 'istio-proxy') || object.metadata.?annotations[?'sidecar.istio.io/status'].hasValue() || object.metadata.?labels[?'sidecar.istio.io/inject'].orValue('') in ['true'] || object.metadata.?annotations[?'sidecar.istio.io/inject'].orValue('') in ['true']) ||
      (((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name == 'linkerd-proxy') || object.metadata.?annotations[?'linkerd.io/proxy-version'].hasValue() || object.metadata.?annotations[?'linkerd.io/inject'].orValue('') in ['enabled', 'ingress']) ||
      (((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name == 'kuma-sidecar') || object.metadata.?annotations[?'kuma.io/sidecar-injected'].orValue('') in ['true'] || object.metadata.?labels[?'kuma.io/sidecar-injection'].orValue('') in ['enabled', 'true'] || object.metadata.?annotations[?'kuma.io/sidecar-injection'].orValue('') in ['enabled', 'true']) ||
      (((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name == 'consul-dataplane') || object.metadata.?annotations[?'consul.hashicorp.com/connect-inject-status'].orValue('') in ['injected'] || object.metadata.?annotations[?'consul.hashicorp.com/connect-inject'].orValue('') in ['true']) ||
      ((namespaceObject.metadata.?labels[?'istio-injection'].orValue('') in ['enabled'] || namespaceObject.metadata.?labels[?'istio.io/rev'].hasValue()) && !(object.metadata.?labels[?'sidecar.istio.io/inject'].orValue('') in ['false'] || object.metadata.?annotations[?'sidecar.istio.io/inject'].orValue('') in ['false'])) ||
      ((namespaceObject.metadata.?annotations[?'linkerd.io/inject'].orValue('') in ['enabled', 'ingress']) && !(object.metadata.?annotations[?'linkerd.io/inject'].orValue('') in ['disabled'])) ||
      ((namespaceObject.metadata.?labels[?'kuma.io/sidecar-injection'].orValue('') in ['enabled', 'true'] || namespaceObject.metadata.?annotations[?'kuma.io/sidecar-injection'].orValue('') in ['enabled', 'true']) && !(object.metadata.?labels[?'kuma.io/sidecar-injection'].orValue('') in ['disabled', 'false'] || object.metadata.?annotations[?'kuma.io/sidecar-injection'].orValue('') in ['disabled', 'false']))
    name: refused
  - expression: 'variables.mode == ''envoy'' && ((object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      != '''' ? object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''') : namespaceObject.metadata.?labels[?''fingerpost.dev/tls''].orValue(''''))
      in [''permissive'', ''strict''])'
    name: getsTLS
  - expression: 'has(object.metadata.annotations) ? object.metadata.annotations :
      {}'
    name: annotations
  - expression: 'variables.annotations.transformMapEntry(k, v, k in [''fingerpost.dev/sidecar-cpu-limit'',
      ''fingerpost.dev/sidecar-memory-limit''], {(k == ''fingerpost.dev/sidecar-cpu-limit''
      ? ''cpu'' : ''memory''): v})'
    name: limits
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject
spec:
  matchResources:
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/inject
        operator: In
        values:
        - envoy
        - grpc
  policyName: fingerpost-inject
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-namespaces
spec:
  matchResources:
    namespaceSelector:
      matchExpressions:
      - key: fingerpost.dev/inject
        operator: In
        values:
        - envoy
        - grpc
      - key: kubernetes.io/metadata.name
        operator: NotIn
        values:
        - kube-system
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/inject
        operator: DoesNotExist
      - key: app.kubernetes.io/name
        operator: NotIn
        values:
        - fingerpost
        - fingerpost-controller
  policyName: fingerpost-inject
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject
spec:
  failurePolicy: Ignore
  matchConditions:
  - expression: '!object.metadata.?annotations[?''kubernetes.io/config.mirror''].hasValue()'
    name: not-mirror
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/inject
        operator: Exists
      - key: fingerpost.dev/inject
        operator: NotIn
        values:
        - "false"
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - pods
  paramKind:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicy
  validations:
  - expression: '!(!(variables.mode in [''envoy'', ''grpc'']))'
    message: the label fingerpost.dev/inject is none of envoy, grpc and false
  - expression: '!(object.spec.?os.name.orValue('''') == ''windows'' || object.spec.?nodeSelector[?''kubernetes.io/os''].orValue('''')
      == ''windows'')'
    message: the pod is for Windows, and there is no agent on Windows nodes
  - expression: '!(variables.mode == ''envoy'' && has(object.spec.hostNetwork) &&
      object.spec.hostNetwork)'
    message: 'the pod has hostNetwork, and the ports 15001 and 15002 of its sidecar
      would be the node''s: set the label fingerpost.dev/inject to "false", or to
      grpc, which needs no ports'
  - expression: '!(variables.mode == ''envoy'' && (has(object.spec.volumes) && object.spec.volumes.exists(v,
      v.name == ''fingerpost-sockets'')) != ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, c.name == ''fingerpost-envoy'') ||
      variables.mode == ''grpc'' && ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, c.name == ''fingerpost-envoy''))'
    message: 'the pod is injected in part, or in another mode than its label says:
      take the container fingerpost-envoy and the volume fingerpost-sockets out of
      it'
  - expression: '!(variables.mode == ''envoy'' && ((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).filter(c, c.name
      != ''fingerpost-envoy'').exists(c, has(c.ports) && c.ports.exists(p, p.containerPort
      in [15001, 15002] && (!has(p.protocol) || p.protocol == ''TCP''))))'
    message: container has one of the ports 15001 and 15002, which are its sidecar's
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      has(c.ports) && c.ports.exists(p, p.containerPort in [15001, 15002] && (!has(p.protocol)
      || p.protocol == ''TCP'')))[0].name + '' has one of the ports 15001 and 15002,
      which are its sidecar\''s'''
  - expression: '!(variables.mode == ''envoy'' && object.spec.?securityContext.runAsUser.orValue(-1)
      == 15001)'
    message: the pod runs as user 15001, which is its sidecar's
  - expression: '!(variables.mode == ''envoy'' && ((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).filter(c, c.name
      != ''fingerpost-envoy'').exists(c, c.?securityContext.runAsUser.orValue(-1)
      == 15001))'
    message: container runs as user 15001, which is its sidecar's
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      c.?securityContext.runAsUser.orValue(-1) == 15001)[0].name + '' runs as user
      15001, which is its sidecar\''s'''
  - expression: '!(variables.mode == ''grpc'' && !(has(object.spec.volumes) && object.spec.volumes.exists(v,
      v.name == ''fingerpost-sockets'')) && ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').exists(c,
      has(c.env) && c.env.exists(e, e.name in [''GRPC_XDS_BOOTSTRAP_CONFIG'', ''GRPC_XDS_BOOTSTRAP''])))'
    message: container has GRPC_XDS_BOOTSTRAP_CONFIG or GRPC_XDS_BOOTSTRAP already
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      has(c.env) && c.env.exists(e, e.name in [''GRPC_XDS_BOOTSTRAP_CONFIG'', ''GRPC_XDS_BOOTSTRAP'']))[0].name
      + '' has GRPC_XDS_BOOTSTRAP_CONFIG or GRPC_XDS_BOOTSTRAP already'''
  - expression: '!(variables.mode == ''grpc'' && !(has(object.spec.volumes) && object.spec.volumes.exists(v,
      v.name == ''fingerpost-sockets'')) && ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').exists(c,
      has(c.volumeMounts) && c.volumeMounts.exists(m, m.mountPath == ''/run/fingerpost'')))'
    message: container has a mount at /run/fingerpost already
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      has(c.volumeMounts) && c.volumeMounts.exists(m, m.mountPath == ''/run/fingerpost''))[0].name
      + '' has a mount at /run/fingerpost already'''
  - expression: '!(!(variables.connection in [''socket'', ''tls'']))'
    message: the annotation fingerpost.dev/agent-connection of the pod or its namespace
      is none of socket and tls
  - expression: '!(!object.metadata.?annotations[?''fingerpost.dev/sidecar-image''].orValue(''x'').matches(''^[^\\s]+$''))'
    message: the annotation fingerpost.dev/sidecar-image is not the name of an image
  - expression: '!(!isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(''1'')))'
    message: the annotation fingerpost.dev/sidecar-cpu-request is not a quantity,
      such as 100m or 64Mi
  - expression: '!(!isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(''1'')))'
    message: the annotation fingerpost.dev/sidecar-memory-request is not a quantity,
      such as 100m or 64Mi
  - expression: '!(!isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue(''1'')))'
    message: the annotation fingerpost.dev/sidecar-cpu-limit is not a quantity, such
      as 100m or 64Mi
  - expression: '!(!isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue(''1'')))'
    message: the annotation fingerpost.dev/sidecar-memory-limit is not a quantity,
      such as 100m or 64Mi
  - expression: '!(((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, c.name == ''istio-proxy'') || object.metadata.?annotations[?''sidecar.istio.io/status''].hasValue()
      || object.metadata.?labels[?''sidecar.istio.io/inject''].orValue('''') in [''true'']
      || object.metadata.?annotations[?''sidecar.istio.io/inject''].orValue('''')
      in [''true''])'
    message: 'Istio has injected the pod, or would, and a pod takes one sidecar: take
      the label fingerpost.dev/inject away, or label the pod sidecar.istio.io/inject:
      "false"'
  - expression: '!(((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, c.name == ''linkerd-proxy'') || object.metadata.?annotations[?''linkerd.io/proxy-version''].hasValue()
      || object.metadata.?annotations[?''linkerd.io/inject''].orValue('''') in [''enabled'',
      ''ingress''])'
    message: 'Linkerd has injected the pod, or would, and a pod takes one sidecar:
      take the label fingerpost.dev/inject away, or annotate the pod linkerd.io/inject:
      disabled'
  - expression: '!(((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, c.name == ''kuma-sidecar'') || object.metadata.?annotations[?''kuma.io/sidecar-injected''].orValue('''')
      in [''true''] || object.metadata.?labels[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true''] || object.metadata.?annotations[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true''])'
    message: 'Kuma has injected the pod, or would, and a pod takes one sidecar: take
      the label fingerpost.dev/inject away, or label the pod kuma.io/sidecar-injection:
      disabled'
  - expression: '!(((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, c.name == ''consul-dataplane'') ||
      object.metadata.?annotations[?''consul.hashicorp.com/connect-inject-status''].orValue('''')
      in [''injected''] || object.metadata.?annotations[?''consul.hashicorp.com/connect-inject''].orValue('''')
      in [''true''])'
    message: 'Consul has injected the pod, or would, and a pod takes one sidecar:
      take the label fingerpost.dev/inject away, or annotate the pod consul.hashicorp.com/connect-inject:
      "false"'
  - expression: '!((namespaceObject.metadata.?labels[?''istio-injection''].orValue('''')
      in [''enabled''] || namespaceObject.metadata.?labels[?''istio.io/rev''].hasValue())
      && !(object.metadata.?labels[?''sidecar.istio.io/inject''].orValue('''') in
      [''false''] || object.metadata.?annotations[?''sidecar.istio.io/inject''].orValue('''')
      in [''false'']))'
    message: 'Istio injects the pods of this namespace, and a pod takes one sidecar:
      label the pod sidecar.istio.io/inject: "false", or take the label fingerpost.dev/inject
      away'
  - expression: '!((namespaceObject.metadata.?annotations[?''linkerd.io/inject''].orValue('''')
      in [''enabled'', ''ingress'']) && !(object.metadata.?annotations[?''linkerd.io/inject''].orValue('''')
      in [''disabled'']))'
    message: 'Linkerd injects the pods of this namespace, and a pod takes one sidecar:
      annotate the pod linkerd.io/inject: disabled, or take the label fingerpost.dev/inject
      away'
  - expression: '!((namespaceObject.metadata.?labels[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true''] || namespaceObject.metadata.?annotations[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true'']) && !(object.metadata.?labels[?''kuma.io/sidecar-injection''].orValue('''')
      in [''disabled'', ''false''] || object.metadata.?annotations[?''kuma.io/sidecar-injection''].orValue('''')
      in [''disabled'', ''false'']))'
    message: 'Kuma injects the pods of this namespace, and a pod takes one sidecar:
      label the pod kuma.io/sidecar-injection: disabled, or take the label fingerpost.dev/inject
      away'
  - expression: '!(variables.mode in [''envoy'', ''grpc''] && !(has(object.spec.volumes)
      && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets'')))'
    message: 'the pod asks for injection and comes without: the MutatingAdmissionPolicy
      fingerpost-inject is not there, or not active yet'
  - expression: '!(variables.mode == ''envoy'' && !((object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      != '''' ? object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''') : namespaceObject.metadata.?labels[?''fingerpost.dev/tls''].orValue(''''))
      in ['''', ''disabled'', ''permissive'', ''strict'']))'
    message: the label fingerpost.dev/tls of the pod or its namespace is none of permissive,
      strict and disabled
  - expression: '!(variables.mode == ''envoy'' && ((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).exists(c, has(c.ports)
      && c.ports.exists(p, p.containerPort == 15008 && p.?name.orValue('''') == ''fingerpost-tls''))
      && ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).filter(c,
      c.name != ''fingerpost-envoy'').exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort == 15008 && (!has(p.protocol) || p.protocol == ''TCP''))))'
    message: 'container has port 15008, at which its sidecar accepts TLS: change the
      port, or set the label fingerpost.dev/tls to disabled'
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      has(c.ports) && c.ports.exists(p, p.containerPort == 15008 && (!has(p.protocol)
      || p.protocol == ''TCP'')))[0].name + '' has port 15008, at which its sidecar
      accepts TLS: change the port, or set the label fingerpost.dev/tls to disabled'''
  variables:
  - expression: object.metadata.?labels[?'fingerpost.dev/inject'].orValue(namespaceObject.metadata.?labels[?'fingerpost.dev/inject'].orValue(''))
    name: mode
  - expression: |-
      object.metadata.?annotations[?'fingerpost.dev/agent-connection'].orValue(
        namespaceObject.metadata.?annotations[?'fingerpost.dev/agent-connection'].orValue(
          namespaceObject.metadata.?labels[?'pod-security.kubernetes.io/enforce'].orValue('') in ['baseline', 'restricted'] ? 'tls' : 'socket'))
    name: connection
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject
spec:
  paramRef:
    name: fingerpost-inject
    parameterNotFoundAction: Allow
  policyName: fingerpost-inject
  validationActions:
  - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-namespaces
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector:
      matchLabels:
        fingerpost.dev/tls: strict
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - UPDATE
      resources:
      - namespaces
  validations:
  - expression: (object.metadata.?labels[?'fingerpost.dev/tls'].orValue('') in ['',
      'disabled', 'permissive', 'strict'])
    message: the label fingerpost.dev/tls is none of permissive, strict and disabled,
      and would end strict mode
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-namespaces
spec:
  policyName: fingerpost-inject-tls-namespaces
  validationActions:
  - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls
spec:
  failurePolicy: Ignore
  matchConditions:
  - expression: '!object.metadata.?annotations[?''kubernetes.io/config.mirror''].hasValue()'
    name: not-mirror
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/tls
        operator: Exists
      - key: fingerpost.dev/tls
        operator: NotIn
        values:
        - disabled
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - pods
  paramKind:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicy
  validations:
  - expression: '!(!(object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      in ['''', ''disabled'', ''permissive'', ''strict'']))'
    message: the label fingerpost.dev/tls of the pod or its namespace is none of permissive,
      strict and disabled
  - expression: '!((object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && !((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort == 15008 && p.?name.orValue('''') == ''fingerpost-tls'')) &&
      object.metadata.?labels[?''fingerpost.dev/inject''].orValue('''') == ''grpc'')'
    message: 'the label fingerpost.dev/tls asks for TLS, which the mode grpc does
      not have: set the label fingerpost.dev/inject to envoy, or remove the label
      fingerpost.dev/tls'
  - expression: '!((object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && !((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort == 15008 && p.?name.orValue('''') == ''fingerpost-tls'')) &&
      ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c,
      c.name == ''fingerpost-envoy''))'
    message: 'the label fingerpost.dev/tls asks for TLS, and the sidecar in the manifest
      was injected without it: label the original manifest and inject that, or remove
      the label fingerpost.dev/tls'
  - expression: '!((object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && !((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort == 15008 && p.?name.orValue('''') == ''fingerpost-tls'')) &&
      object.metadata.?labels[?''fingerpost.dev/inject''].orValue('''') in ['''',
      ''false''])'
    message: 'the label fingerpost.dev/tls asks for TLS, and the pod gets no sidecar:
      set its label fingerpost.dev/inject to envoy, or remove the label fingerpost.dev/tls'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls
spec:
  paramRef:
    name: fingerpost-inject
    parameterNotFoundAction: Allow
  policyName: fingerpost-inject-tls
  validationActions:
  - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-workloads
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      == 0
    name: not-owned
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/inject
        operator: Exists
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - jobs
  mutations:
  - jsonPatch:
      expression: |-
        variables.found != '' && variables.found != variables.carried ?
          (variables.carried == '' ? [] : [JSONPatch{op: 'remove', path: '/metadata/annotations/fingerpost.dev~1inject-template'}]) :
        variables.asked != '' ?
          (has(variables.template.metadata) ? [] : [JSONPatch{op: 'add', path: variables.metadata, value: {}}]) +
          (has(variables.template.metadata) && has(variables.template.metadata.labels) ? [] : [JSONPatch{op: 'add', path: variables.metadata + '/labels', value: {}}]) +
          (has(object.metadata.annotations) ? [] : [JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}]) +
          [
            JSONPatch{op: 'add', path: variables.metadata + '/labels/fingerpost.dev~1inject', value: variables.asked},
            JSONPatch{op: 'add', path: '/metadata/annotations/fingerpost.dev~1inject-template', value: variables.asked}
          ] :
        variables.found != '' ?
          [
            JSONPatch{op: 'remove', path: variables.metadata + '/labels/fingerpost.dev~1inject'},
            JSONPatch{op: 'remove', path: '/metadata/annotations/fingerpost.dev~1inject-template'}
          ] :
          (variables.carried == '' ? [] : [JSONPatch{op: 'remove', path: '/metadata/annotations/fingerpost.dev~1inject-template'}])
    patchType: JSONPatch
  reinvocationPolicy: Never
  variables:
  - expression: '(request.resource.resource == ''cronjobs'' ? object.spec.jobTemplate.spec.template
      : object.spec.template)'
    name: template
  - expression: 'request.resource.resource == ''cronjobs'' ? ''/spec/jobTemplate/spec/template/metadata''
      : ''/spec/template/metadata'''
    name: metadata
  - expression: '(object.metadata.?labels[?''fingerpost.dev/inject''].orValue('''')
      in ['''', ''false'', ''envoy'', ''grpc'']) ? object.metadata.?labels[?''fingerpost.dev/inject''].orValue('''')
      : '''''
    name: asked
  - expression: variables.template.?metadata.labels[?'fingerpost.dev/inject'].orValue('')
    name: found
  - expression: object.metadata.?annotations[?'fingerpost.dev/inject-template'].orValue('')
    name: carried
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-workloads
spec:
  policyName: fingerpost-inject-workloads
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-workloads
spec:
  failurePolicy: Ignore
  matchConditions:
  - expression: request.operation == 'CREATE' || object.metadata.?labels[?'fingerpost.dev/inject'].orValue('')
      != oldObject.metadata.?labels[?'fingerpost.dev/inject'].orValue('')
    name: new-label
  - expression: 'request.resource.resource == ''namespaces'' || !(object.metadata.?labels[?''fingerpost.dev/inject''].orValue('''')
      in ['''', ''false'', ''envoy'', ''grpc'']) || !(request.resource.resource ==
      ''cronjobs'' ? object.spec.jobTemplate.spec.template : object.spec.template).?metadata.labels[?''fingerpost.dev/inject''].hasValue()'
    name: not-in-template
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/inject
        operator: Exists
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - jobs
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - namespaces
  validations:
  - expression: (object.metadata.?labels[?'fingerpost.dev/inject'].orValue('') in
      ['', 'false', 'envoy', 'grpc'])
    message: the label fingerpost.dev/inject is none of envoy, grpc and false
  - expression: '!(request.resource.resource != ''namespaces'' && (object.metadata.?labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && size(object.metadata.?ownerReferences.orValue([]).filter(o,
      o.?controller.orValue(false))) > 0)'
    message: 'the label fingerpost.dev/inject has no effect here, since a controller
      owns the workload: label what it is made from'
    messageExpression: '"the label fingerpost.dev/inject has no effect here: label
      the " + object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false))[0].kind
      + " " + object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false))[0].name
      + " that owns it, or its template of pods"'
  - expression: '!(request.resource.resource != ''namespaces'' && (object.metadata.?labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && request.resource.resource == ''jobs'' && request.operation
      == ''UPDATE'')'
    message: 'the label fingerpost.dev/inject has no effect here, since the pods of
      a Job cannot change: create the Job anew with the label'
  - expression: '!(request.resource.resource != ''namespaces'' && (object.metadata.?labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && size(object.metadata.?ownerReferences.orValue([]).filter(o,
      o.?controller.orValue(false))) == 0 && !(request.resource.resource == ''jobs''
      && request.operation == ''UPDATE''))'
    message: 'the label fingerpost.dev/inject has no effect yet: neither the MutatingAdmissionPolicy
      fingerpost-inject-workloads (it needs Kubernetes 1.36) nor the webhook of the
      controller is active; fingerpost inject works on all clusters'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-workloads
spec:
  policyName: fingerpost-inject-workloads
  validationActions:
  - Warn
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-workloads
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      == 0
    name: not-owned
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/tls
        operator: Exists
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - jobs
  mutations:
  - jsonPatch:
      expression: |-
        variables.found != '' && variables.found != variables.carried ?
          (variables.carried == '' ? [] : [JSONPatch{op: 'remove', path: '/metadata/annotations/fingerpost.dev~1tls-template'}]) :
        variables.asked != '' ?
          (has(variables.template.metadata) ? [] : [JSONPatch{op: 'add', path: variables.metadata, value: {}}]) +
          (has(variables.template.metadata) && has(variables.template.metadata.labels) ? [] : [JSONPatch{op: 'add', path: variables.metadata + '/labels', value: {}}]) +
          (has(object.metadata.annotations) ? [] : [JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}]) +
          [
            JSONPatch{op: 'add', path: variables.metadata + '/labels/fingerpost.dev~1tls', value: variables.asked},
            JSONPatch{op: 'add', path: '/metadata/annotations/fingerpost.dev~1tls-template', value: variables.asked}
          ] :
        variables.found != '' ?
          [
            JSONPatch{op: 'remove', path: variables.metadata + '/labels/fingerpost.dev~1tls'},
            JSONPatch{op: 'remove', path: '/metadata/annotations/fingerpost.dev~1tls-template'}
          ] :
          (variables.carried == '' ? [] : [JSONPatch{op: 'remove', path: '/metadata/annotations/fingerpost.dev~1tls-template'}])
    patchType: JSONPatch
  reinvocationPolicy: Never
  variables:
  - expression: '(request.resource.resource == ''cronjobs'' ? object.spec.jobTemplate.spec.template
      : object.spec.template)'
    name: template
  - expression: 'request.resource.resource == ''cronjobs'' ? ''/spec/jobTemplate/spec/template/metadata''
      : ''/spec/template/metadata'''
    name: metadata
  - expression: object.metadata.?labels[?'fingerpost.dev/tls'].orValue('')
    name: asked
  - expression: variables.template.?metadata.labels[?'fingerpost.dev/tls'].orValue('')
    name: found
  - expression: object.metadata.?annotations[?'fingerpost.dev/tls-template'].orValue('')
    name: carried
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-workloads
spec:
  policyName: fingerpost-inject-tls-workloads
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-workloads
spec:
  failurePolicy: Ignore
  matchConditions:
  - expression: request.operation == 'CREATE' || object.metadata.?labels[?'fingerpost.dev/tls'].orValue('')
      != oldObject.metadata.?labels[?'fingerpost.dev/tls'].orValue('')
    name: new-label
  - expression: 'request.resource.resource == ''namespaces'' || !(object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      in ['''', ''disabled'', ''permissive'', ''strict'']) || !(request.resource.resource
      == ''cronjobs'' ? object.spec.jobTemplate.spec.template : object.spec.template).?metadata.labels[?''fingerpost.dev/tls''].hasValue()'
    name: not-in-template
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/tls
        operator: Exists
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - jobs
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - namespaces
  validations:
  - expression: (object.metadata.?labels[?'fingerpost.dev/tls'].orValue('') in ['',
      'disabled', 'permissive', 'strict'])
    message: the label fingerpost.dev/tls is none of permissive, strict and disabled
  - expression: '!(request.resource.resource != ''namespaces'' && (object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && size(object.metadata.?ownerReferences.orValue([]).filter(o,
      o.?controller.orValue(false))) > 0)'
    message: 'the label fingerpost.dev/tls has no effect here, since a controller
      owns the workload: label what it is made from'
    messageExpression: '"the label fingerpost.dev/tls has no effect here: label the
      " + object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false))[0].kind
      + " " + object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false))[0].name
      + " that owns it, or its template of pods"'
  - expression: '!(request.resource.resource != ''namespaces'' && (object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && request.resource.resource == ''jobs'' &&
      request.operation == ''UPDATE'')'
    message: 'the label fingerpost.dev/tls has no effect here, since the pods of a
      Job cannot change: create the Job anew with the label'
  - expression: '!(request.resource.resource != ''namespaces'' && (object.metadata.?labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && size(object.metadata.?ownerReferences.orValue([]).filter(o,
      o.?controller.orValue(false))) == 0 && !(request.resource.resource == ''jobs''
      && request.operation == ''UPDATE''))'
    message: 'the label fingerpost.dev/tls has no effect yet: neither the MutatingAdmissionPolicy
      fingerpost-inject-tls-workloads (it needs Kubernetes 1.36) nor the webhook of
      the controller is active; fingerpost inject works on all clusters'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-workloads
spec:
  policyName: fingerpost-inject-tls-workloads
  validationActions:
  - Warn
