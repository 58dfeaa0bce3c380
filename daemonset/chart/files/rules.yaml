# Prometheus recording rules and alerts for Fingerpost; see docs/operations/monitoring.md. The chart builds its
# PrometheusRule from this file. Without the Prometheus Operator, load the file directly.
#
# The success rate objective is 99.9%. The chart replaces this number with prometheusRule.objective.
groups:
  # The alerts sum recorded samples, so they depend on this interval.
  - name: fingerpost-calls
    interval: 30s
    rules:
      # Calls per second, measured at the client:
      #   source                NAMESPACE/WORKLOAD of the caller
      #   destination           NAMESPACE/WORKLOAD of the server. If the call reached no pod, it is the dialed
      #                         NAMESPACE/SERVICE or the gRPC service. A workload without pods therefore keeps its
      #                         name if its Service has the same name.
      #   destination_revision  revision of the server pod, such as cart-7d9c5f6b8
      #   grpc_method           pkg.Service/Method, or HTTP for non-gRPC requests
      #   grpc_status           for example UNAVAILABLE or "HTTP 503"; DENIED, SHED or RATE_LIMITED if a sidecar
      #                         rejected the call; ABANDONED if the caller gave up waiting; STREAM_DEADLINE or
      #                         STREAM_CANCELED if a stream delivered messages until the caller ended it. Success rates
      #                         omit CANCELLED, and are unknown with STATUS_IN_BODY, as for gRPC-Web.
      #   failed                "true" for the statuses that OpenTelemetry treats as server errors, for exhausted
      #                         quotas, and for rejected and abandoned calls. NOT_FOUND, for example, is not a failure.
      #   reporter              sidecar, or program for proxyless gRPC clients
      - record: fingerpost:calls:rate5m
        labels: {reporter: sidecar}
        expr: |
          sum by (source, destination, destination_revision, grpc_method, grpc_status, failed) (
            label_replace(label_replace(label_replace(label_replace(label_replace(
              label_join(label_join(
                sum by (
                  source_workload_namespace, source_workload, destination_workload_namespace, destination_workload,
                  destination_service, destination_revision, grpc_method, grpc_status, response_flags
                ) (
                  rate(grpc_client_calls_total[5m])
                  or
                  label_replace(label_replace(label_replace(
                    rate(http_client_requests_total[5m]),
                    "grpc_method", "HTTP", "", ""),
                    "grpc_status", "HTTP $1", "http_response_status_code", "(.*)"),
                    "grpc_status", "CANCELLED", "http_response_status_code", "")
                ),
                "source", "/", "source_workload_namespace", "source_workload"),
                "destination", ";", "destination_workload_namespace", "destination_workload", "destination_service", "grpc_method"),
              "destination", "$1/$2", "destination", "([^;]*);([^;]+);.*"),
              "destination", "$1", "destination", "[^;]*;;([^;]+);.*"),
              "destination", "$1", "destination", "[^;]*;;;([^/]*).*"),
              "grpc_status", "$1", "response_flags", "(DENIED|SHED|RATE_LIMITED|ABANDONED|STREAM_DEADLINE|STREAM_CANCELED|STATUS_IN_BODY)"),
              "failed", "true", "grpc_status", "UNKNOWN|DEADLINE_EXCEEDED|RESOURCE_EXHAUSTED|UNIMPLEMENTED|INTERNAL|UNAVAILABLE|DATA_LOSS|HTTP 429|HTTP 5.*|DENIED|SHED|RATE_LIMITED|ABANDONED")
          )

      # Call metrics of proxyless gRPC clients, from their own OpenTelemetry metrics. The source comes from the
      # namespace and pod scrape labels, and the destination from the dial target, such as xds:///cart.shop:50051.
      # Workloads with sidecars are excluded to avoid double counting. Only the buckets that sidecars also report are
      # kept.
      - record: fingerpost:program_call_duration_bucket:rate5m
        expr: |
          sum by (le, source, destination, grpc_method, grpc_status, failed) (
            label_replace(label_replace(label_replace(label_replace(label_replace(
              label_join(label_join(
                sum by (le, namespace, pod, grpc_target, grpc_method, grpc_status) (
                  rate(grpc_client_call_duration_seconds_bucket{
                    grpc_target!="", le=~"0.0006|0.001|0.002|0.005|0.01|0.025|0.05|0.1|0.25|0.5|1.0|2.0|10.0|50.0|[+]Inf"
                  }[5m])
                ),
                "source", "/", "namespace", "pod"),
                "destination", ";", "namespace", "grpc_target", "grpc_method"),
              "source", "$1", "source", "(.+?)(?:-[bcdf-hj-np-tv-xz2456789]{6,10})?-(?:[bcdf-hj-np-tv-xz2456789]{5}|[0-9]+)"),
              "destination", "$2/$1", "destination", "[^;]*;[a-z]+:///([a-z0-9-]+)[.]([a-z0-9-]+)(?:[.]svc[^:;]*)?(?::[0-9]+)?;.*"),
              "destination", "$1/$2", "destination", "([^;]*);[a-z]+:///([a-z0-9-]+)(?::[0-9]+)?;.*"),
              "destination", "$1", "destination", "[^;]*;[^;]*;([^/]*).*"),
              "failed", "true", "grpc_status", "UNKNOWN|DEADLINE_EXCEEDED|RESOURCE_EXHAUSTED|UNIMPLEMENTED|INTERNAL|UNAVAILABLE|DATA_LOSS")
          )
          unless on (source) fingerpost:calls:rate5m{reporter="sidecar"}
      - record: fingerpost:calls:rate5m
        labels: {reporter: program}
        expr: sum without (le) (fingerpost:program_call_duration_bucket:rate5m{le="+Inf"})

      # Latency buckets, for histogram_quantile.
      - record: fingerpost:call_duration_bucket:rate5m
        expr: |
          sum by (le, destination, destination_revision, grpc_method) (
            label_replace(label_replace(label_replace(
              label_join(
                sum by (
                  le, destination_workload_namespace, destination_workload, destination_service, destination_revision, grpc_method
                ) (
                  rate(grpc_client_call_duration_seconds_bucket{grpc_target=""}[5m])
                ),
                "destination", ";", "destination_workload_namespace", "destination_workload", "destination_service", "grpc_method"),
              "destination", "$1/$2", "destination", "([^;]*);([^;]+);.*"),
              "destination", "$1", "destination", "[^;]*;;([^;]+);.*"),
              "destination", "$1", "destination", "[^;]*;;;([^/]*).*")
            or
            fingerpost:program_call_duration_bucket:rate5m
          )

      # Aggregates per destination, for the alerts. Rate-limited calls and hedges must not dilute the failure rate.
      - record: fingerpost:destination_calls:rate5m
        expr: sum by (destination) (fingerpost:calls:rate5m{grpc_status!~"RATE_LIMITED|CANCELLED"})
      # The chart replaces the list of statuses with prometheusRule.failureStatuses. Abandoned calls always count.
      - record: fingerpost:destination_failures:rate5m
        expr: |
          sum by (destination) (
            fingerpost:calls:rate5m{grpc_status=~"UNKNOWN|DEADLINE_EXCEEDED|RESOURCE_EXHAUSTED|UNIMPLEMENTED|INTERNAL|UNAVAILABLE|DATA_LOSS|HTTP 429|HTTP 5..|SHED"}
            or fingerpost:calls:rate5m{grpc_status="ABANDONED"}
          )
      - record: fingerpost:method_duration:p95_5m
        expr: |
          histogram_quantile(0.95, sum by (le, destination, grpc_method) (fingerpost:call_duration_bucket:rate5m)) > 0

  - name: fingerpost-call-alerts
    rules:
      # A fixed threshold would either page for a short burst or miss a low but persistent error rate. These two alerts
      # use the burn rate of the 30-day error budget instead: 2% in one hour, or 5% in six hours. The short window
      # resolves the alert soon after the failures stop. At least ten calls must have failed, so that one failure at low
      # traffic does not page.
      - alert: FingerpostCallsFail
        labels: {severity: critical}
        expr: |
          sum_over_time(fingerpost:destination_failures:rate5m[1h]) / sum_over_time(fingerpost:destination_calls:rate5m[1h])
            > 14.4 * (1 - 99.9 / 100)
          and fingerpost:destination_failures:rate5m / fingerpost:destination_calls:rate5m > 14.4 * (1 - 99.9 / 100)
          and sum_over_time(fingerpost:destination_failures:rate5m[1h]) * 30 >= 10
        for: 2m
        annotations:
          summary: '{{ $value | humanizePercentage }} of calls to {{ $labels.destination }} failed in the last hour.'
          runbook: 'Run "kubectl fingerpost tap --failed --since 5m -A" to see the callers, methods and reasons, then "kubectl fingerpost explain call" to diagnose a failing call.'
      - alert: FingerpostCallsFail
        labels: {severity: warning}
        expr: |
          sum_over_time(fingerpost:destination_failures:rate5m[6h]) / sum_over_time(fingerpost:destination_calls:rate5m[6h])
            > 6 * (1 - 99.9 / 100)
          and sum_over_time(fingerpost:destination_failures:rate5m[30m]) / sum_over_time(fingerpost:destination_calls:rate5m[30m])
            > 6 * (1 - 99.9 / 100)
          and sum_over_time(fingerpost:destination_failures:rate5m[6h]) * 30 >= 10
        for: 15m
        annotations:
          summary: '{{ $value | humanizePercentage }} of calls to {{ $labels.destination }} failed in the last six hours.'
          runbook: 'Run "kubectl fingerpost top --by method -A" to see which methods fail, then "kubectl fingerpost tap --failed --since 5m -A" for the reasons.'

      # No latency threshold suits all methods, least of all streams, so each method is compared with its own average
      # over the previous day. If a method stays slow, the alert resolves once that becomes the baseline.
      - alert: FingerpostCallsSlow
        labels: {severity: warning}
        expr: |
          fingerpost:method_duration:p95_5m > 3 * avg_over_time(fingerpost:method_duration:p95_5m[1d] offset 30m)
          and fingerpost:method_duration:p95_5m > 0.1
          and count_over_time(fingerpost:method_duration:p95_5m[1d] offset 30m) >= 120
          and sum by (destination, grpc_method) (fingerpost:call_duration_bucket:rate5m{le="+Inf"}) * 300 >= 20
        for: 10m
        annotations:
          summary: 'The p95 latency of {{ $labels.grpc_method }} on {{ $labels.destination }} is {{ $value | humanizeDuration }}, more than three times its average over the last day.'
          runbook: 'Run "kubectl fingerpost top --by revision --sort p95 -A" to see whether one revision is slow, then "kubectl fingerpost diagnostics paths" to check the network.'

      # Demotion hides a bad pod from the alerts above. The window bridges the attempts to restore the pod.
      - alert: FingerpostPodDemoted
        labels: {severity: warning}
        expr: max by (destination_service, source_workload_namespace) (max_over_time(fingerpost_demoted_pods[5m])) > 0
        for: 30m
        annotations:
          summary: 'A pod of {{ $labels.destination_service }} has been demoted as slow or failing for about 30 minutes, and receives few calls from namespace {{ $labels.source_workload_namespace }}.'
          runbook: 'Run "kubectl fingerpost top --by pod -A" to find the pod and the evidence. Check its logs, its resource usage and its node, or replace it.'

      # No sidecar reports these failures as calls.
      - alert: FingerpostCallersFail
        labels: {severity: warning}
        expr: sum by (code, source_workload_namespace, source_workload, destination_service) (fingerpost_failing_callers) > 0
        for: 2m
        annotations:
          summary: 'The connections or proxyless calls of {{ $labels.source_workload_namespace }}/{{ $labels.source_workload }} keep failing ({{ $labels.code }}, Service "{{ $labels.destination_service }}").'
          runbook: 'Run "kubectl fingerpost check" to see the cause and the fix.'

      - alert: FingerpostRequestLimit
        labels: {severity: warning}
        expr: |
          sum by (destination_workload_namespace, destination_workload, destination_service) (
            rate(grpc_client_calls_total{response_flags=~"(.+,)?UO(,.+)?",grpc_status!="OK"}[5m])
          ) > 0
        for: 5m
        annotations:
          summary: 'Sidecars are rejecting calls to {{ $labels.destination_workload_namespace }}/{{ $labels.destination_workload }} (Service "{{ $labels.destination_service }}") because its limit on concurrent requests or retries is reached.'
          runbook: 'Run "kubectl fingerpost top --by workload --sort p95 -A". If the workload is slow, add replicas. Otherwise, raise its fingerpost.dev/max-requests or fingerpost.dev/retry-budget annotation.'

  # Outages that Fingerpost itself can cause. With a scrape interval of 30s, these alerts fire within two minutes.
  - name: fingerpost-outage-alerts
    interval: 15s
    rules:
      # Servers count denied calls and tunnels, whatever the caller's sidecar. increase() misses the denials before a
      # series' first scrape. The window bridges the restarts of a caller in CrashLoopBackOff.
      - alert: FingerpostCallsDenied
        labels: {severity: warning}
        expr: |
          sum by (destination_workload_namespace, destination_workload) (
            (fingerpost_authorization_refused_total{mode="enforce"} unless fingerpost_authorization_refused_total offset 10m)
            or increase(fingerpost_authorization_refused_total{mode="enforce"}[10m])
          ) > 0
        annotations:
          summary: 'AuthorizationPolicies denied calls or connections to {{ $labels.destination_workload_namespace }}/{{ $labels.destination_workload }} in the last 10 minutes.'
          runbook: 'Run "kubectl fingerpost authz denials" for that namespace to see the callers and methods. If they are legitimate, add a rule or set the policy to shadow mode.'

      # Other agents also see a node that has no pod to scrape. "up" covers a hung agent and a cluster of one node.
      - alert: FingerpostNodeWithoutAgent
        labels: {severity: warning}
        expr: |
          max by (agent_node) (
            fingerpost_node_without_agent
            or label_replace(label_replace(up{job=~"(.+/)?fingerpost"} == 0,
              "agent_node", "$1", "instance", "(.+)"), "agent_node", "$1", "node", "(.+)")
          )
        for: 1m
        annotations:
          summary: 'Node {{ $labels.agent_node }} has no ready agent. Its calls are missing from all metrics, and its strict clients fail once their servers are replaced.'
          runbook: 'Run "kubectl fingerpost status" and "kubectl fingerpost check" to see why. If an upgrade caused this, roll it back.'

      # A call with a short deadline ends before its connection attempt fails.
      - alert: FingerpostMTLSUnreachable
        labels: {severity: warning}
        expr: |
          sum by (source_workload_namespace, source_workload, destination_workload_namespace, destination_workload) (
            increase(grpc_client_calls_total{tls="true",response_flags=~"(.+,)?UF(,.+)?|ABANDONED"}[2m])
            or increase(grpc_client_calls_total{tls="true",grpc_status="DEADLINE_EXCEEDED",response_flags!="STREAM_DEADLINE"}[2m])
            or increase(http_client_requests_total{tls="true",response_flags=~"(.+,)?UF(,.+)?|ABANDONED"}[2m])
            or increase(tcp_client_connections_failed_total{tls="true",failure="unreachable"}[2m])
          ) >= 3
          unless on (source_workload_namespace, source_workload, destination_workload_namespace, destination_workload) (
            irate(grpc_client_calls_total{tls="true",response_flags=~"|RATE_LIMITED|STREAM_DEADLINE|STREAM_CANCELED"}[5m]) > 0
            or irate(http_client_requests_total{tls="true",response_flags=~"|RATE_LIMITED|STATUS_IN_BODY"}[5m]) > 0
            or irate(tcp_client_connections_opened_total{tls="true"}[5m]) > 0
          )
        annotations:
          summary: 'No mTLS call or connection from {{ $labels.source_workload_namespace }}/{{ $labels.source_workload }} to {{ $labels.destination_workload_namespace }}/{{ $labels.destination_workload }} gets a response.'
          runbook: 'Run "kubectl fingerpost check" to find NetworkPolicies that block port 15008, and "kubectl fingerpost explain call" for other causes.'

      # A few calls can fall back while a server is replaced. mTLS calls then continue.
      - alert: FingerpostPlaintextFallback
        labels: {severity: warning}
        expr: |
          sum by (source_workload_namespace, source_workload, destination_service) (
            fingerpost_plaintext_fallback_calls
            unless on (instance, source_workload_namespace, source_workload, destination_service) (
              irate(grpc_client_calls_total{tls="true",response_flags=~"|RATE_LIMITED|STREAM_DEADLINE|STREAM_CANCELED"}[5m]) > 0
              or irate(http_client_requests_total{tls="true",response_flags=~"|RATE_LIMITED|STATUS_IN_BODY"}[5m]) > 0
            )
          ) > 0
        for: 30s
        annotations:
          summary: 'Calls from {{ $labels.source_workload_namespace }}/{{ $labels.source_workload }} to Service {{ $labels.destination_service }} fall back from mTLS to plaintext. They skip authorization, and would fail in strict mode.'
          runbook: 'Run "kubectl fingerpost check" to find NetworkPolicies that block port 15008, then "kubectl fingerpost tls status".'

  - name: fingerpost-agent-alerts
    rules:
      - alert: FingerpostAgentDown
        labels: {severity: critical}
        expr: up{job=~"(.+/)?fingerpost"} == 0
        for: 5m
        annotations:
          summary: 'Prometheus cannot scrape the agent at {{ $labels.instance }}. Sidecars on its node keep using their last configuration.'
          runbook: 'Run "kubectl fingerpost status" to find the node and the reason that its agent is down, then "kubectl fingerpost check".'
      - alert: FingerpostAgentNotReady
        labels: {severity: critical}
        expr: fingerpost_ads_gate_open == 0 or fingerpost_source_synced == 0
        for: 10m
        annotations:
          summary: 'The agent at {{ $labels.instance }} is not ready, so new pods on its node cannot make calls.'
          runbook: 'Run "kubectl fingerpost status" to see what the agent is waiting for.'
      - alert: FingerpostFeatureFailed
        labels: {severity: critical}
        expr: fingerpost_feature_failed == 1
        for: 5m
        annotations:
          summary: 'The {{ $labels.feature }} feature is enabled but does not work on the node of the agent at {{ $labels.instance }}. Calls there may not be load-balanced, and new strict pods may not start.'
          runbook: 'Run "kubectl fingerpost check" to see the cause and the fix.'
      - alert: FingerpostSidecarBypassed
        labels: {severity: warning}
        expr: sum without (reason) (fingerpost_bypassing_connections) > 0
        for: 5m
        annotations:
          summary: '{{ $value }} connections on the node of the agent at {{ $labels.instance }} bypass their sidecars. Their calls skip load balancing, routes and mTLS.'
          runbook: 'Run "kubectl fingerpost check" to see the cause and the fix, and "kubectl fingerpost proxies -A" to find the pods.'
      - alert: FingerpostSidecarsFellBack
        labels: {severity: warning}
        # Sidecars report an outage to the next agent, often before its first scrape, which increase() would miss. The
        # threshold tolerates the few first calls during an upgrade.
        expr: |
          sum without (kind) (
            (fingerpost_sidecar_fallbacks_total unless fingerpost_sidecar_fallbacks_total offset 15m)
            or increase(fingerpost_sidecar_fallbacks_total[15m])
          ) > 100
        annotations:
          summary: 'Sidecars sent {{ $value | humanize }} calls and connections to ClusterIPs while the agent at {{ $labels.instance }} was unavailable. They were not load-balanced per request.'
          runbook: 'Run "kubectl fingerpost proxies -A" to find the pods, and check the restarts and the log of the agent on their node.'
      - alert: FingerpostAgentBehind
        labels: {severity: warning}
        expr: fingerpost_source_stale_seconds > 60
        for: 5m
        annotations:
          summary: 'The agent at {{ $labels.instance }} has been out of sync with the API server for {{ $value | humanizeDuration }}. Calls may go to pods that no longer exist.'
          runbook: 'Run "kubectl fingerpost status" to see the source error, then "kubectl fingerpost check".'
      - alert: FingerpostAgentsWithoutRelays
        labels: {severity: warning}
        expr: sum(fingerpost_pod_watch_info{role="fallback"}) > 0
        for: 15m
        annotations:
          summary: '{{ $value }} agents have no relayed pod watch and watch all pods directly, which increases API server load.'
          runbook: 'Run "kubectl fingerpost status NODE -o wide" and check the scale component for the cause. Agents must be able to reach each other on port 9642.'
      - alert: FingerpostAgentMemory
        labels: {severity: warning}
        expr: process_resident_memory_bytes{job=~"(.+/)?fingerpost"} > go_gc_gomemlimit_bytes
        for: 15m
        annotations:
          summary: 'The agent at {{ $labels.instance }} uses {{ $value | humanize1024 }}B, more than 90% of its memory limit, and is at risk of being OOM-killed.'
          runbook: 'Run "kubectl fingerpost status" to see the number of pods, and raise agent.resources.limits.memory in the Helm values.'
      - alert: FingerpostAgentOverloaded
        labels: {severity: warning}
        expr: |
          sum without (group) (increase(fingerpost_work_dropped_total[15m])) > 0
          or increase(fingerpost_ads_disconnected_total[15m]) > 0
        annotations:
          summary: 'The agent at {{ $labels.instance }} is overloaded and is dropping background jobs or disconnecting clients.'
          runbook: 'Run "kubectl fingerpost status NODE -o wide" to see the queued jobs, and "kubectl fingerpost proxies -A" to see which clients use the most resources.'

      # All agents report the same nodes. An isolated agent reports a different count, so use the median.
      - alert: FingerpostNodeLost
        labels: {severity: warning}
        expr: quantile(0.5, fingerpost_nodes{state="lost"}) >= 1
        for: 5m
        annotations:
          summary: '{{ $value }} nodes are unreachable from the other agents. Calls go to endpoints on other nodes where possible.'
          runbook: 'Run "kubectl fingerpost nodes" to list them, then check the machines and their network.'
      - alert: FingerpostNodesNotReadyAnswer
        labels: {severity: warning}
        expr: quantile(0.5, fingerpost_nodes_not_ready_answering) >= 1
        for: 5m
        annotations:
          summary: '{{ $value }} nodes are NotReady but reachable from the other agents. Their pods keep receiving calls if a Service has no other endpoints.'
          runbook: 'Run "kubectl fingerpost nodes" to list them, then check that their kubelets can reach the API server.'

      - alert: FingerpostClientsWithoutUpdates
        labels: {severity: warning}
        expr: fingerpost_ads_slow_streams > 0
        for: 5m
        annotations:
          summary: '{{ $value }} clients of the agent at {{ $labels.instance }} are not reading or acknowledging xDS updates, so their endpoints may be stale.'
          runbook: 'Run "kubectl fingerpost proxies -A" to list the clients. Restart their pods if they do not recover.'
      - alert: FingerpostClientsReject
        labels: {severity: warning}
        expr: sum without (type) (fingerpost_ads_withheld_resources) > 0
        for: 5m
        annotations:
          summary: 'Clients of the agent at {{ $labels.instance }} rejected {{ $value }} xDS resources and are using older versions.'
          runbook: 'Run "kubectl fingerpost proxies -A -o wide" to see what each client rejected and why.'

      # Certificates are valid for one day and are renewed halfway through.
      - alert: FingerpostCertificateExpires
        labels: {severity: critical}
        expr: fingerpost_client_certificate_expiry_seconds > 0 < 6 * 3600
        for: 5m
        annotations:
          summary: 'The certificate of the agent at {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. After that, clients that use xDS over TLS cannot connect.'
          runbook: 'Run "kubectl fingerpost status NODE -o wide" and check the tls-clients component for the reason that renewal fails.'
      - alert: FingerpostCAExpires
        labels: {severity: critical}
        expr: fingerpost_controller_ca_expiry_seconds > 0 < time() + 7 * 86400
        for: 5m
        annotations:
          summary: 'The controller CA expires at {{ $value | humanizeTimestamp }}.'
          runbook: 'Run "kubectl -n fingerpost logs deployment/fingerpost-controller". If you manage the fingerpost-ca Secret yourself, renew it.'
      - alert: FingerpostCAWaits
        labels: {severity: warning}
        expr: max by (agent_node) (fingerpost_controller_ca_awaited_agents) > 0
        for: 10m
        annotations:
          summary: 'CA rotation is waiting for the agent on node {{ $labels.agent_node }}. If the rotation times out, sidecars on that node will reject new certificates.'
          runbook: 'Run "kubectl fingerpost status" to check that the agent is running and can reach the controller. If the machine was removed, delete its Node object.'

      # Pod certificates are renewed when the ratio reaches 0.5.
      - alert: FingerpostPodCertificateExpires
        labels: {severity: critical}
        expr: fingerpost_pod_certificate_remaining_ratio < 0.4
        for: 5m
        annotations:
          summary: 'A sidecar certificate on the node of the agent at {{ $labels.instance }} was not renewed and has {{ $value | humanizePercentage }} of its lifetime left. When it expires, calls of strict pods fail.'
          runbook: 'Run "kubectl fingerpost tls status" to see the pods, then "kubectl fingerpost check" to check the controller.'
      - alert: FingerpostPodCertificateRefused
        labels: {severity: warning}
        expr: rate(fingerpost_pod_certificate_requests_total{result="refused"}[5m]) > 0
        for: 10m
        annotations:
          summary: 'The controller keeps denying pod certificate requests from the agent at {{ $labels.instance }}.'
          runbook: 'Run "kubectl -n fingerpost logs -l app.kubernetes.io/name=fingerpost-controller" to see the reasons.'
      - alert: FingerpostStrictNotEnforced
        labels: {severity: critical}
        expr: fingerpost_strict_pods{enforced="false"} > 0
        for: 10m
        annotations:
          summary: 'Strict pods on the node of the agent at {{ $labels.instance }} accept plaintext, which bypasses authorization policies.'
          runbook: 'Run "kubectl fingerpost tls status" to see the pods and why their node cannot enforce strict mode.'
      # A caller's attempts move between the nodes of its servers. The gauge ignores the stray packets of a rollout.
      - alert: FingerpostPlaintextRejected
        labels: {severity: warning}
        expr: sum(fingerpost_strict_rejected_callers) > 0
        for: 2m
        annotations:
          summary: 'Strict mode keeps dropping the connections of callers without mTLS, so their calls time out.'
          runbook: 'Run "kubectl fingerpost check" to see the callers and the fix.'
      # An isolated handshake failure is normal when a new pod reuses the IP address of a deleted pod.
      - alert: FingerpostHandshakesFail
        labels: {severity: warning}
        expr: rate(fingerpost_tls_handshake_failures_total[5m]) > 0
        for: 10m
        annotations:
          summary: 'mTLS handshakes on the node of the agent at {{ $labels.instance }} keep failing: {{ $labels.direction }}, {{ $labels.reason }}.'
          runbook: 'Run "kubectl fingerpost tls status" to see the certificates, then "kubectl fingerpost tap --failed --since 5m -A" to see the failed calls.'

      - alert: FingerpostReportsBeyondLimit
        labels: {severity: warning}
        expr: increase(fingerpost_calls_beyond_limit_total[15m]) > 0 or increase(fingerpost_calls_dropped_counters_total[15m]) > 0
        annotations:
          summary: 'The agent at {{ $labels.instance }} reached its limit on call metric series, so some calls are counted as "other" or dropped.'
          runbook: 'Run "kubectl fingerpost calls -A" to find the workloads that call many methods. If the methods are legitimate, raise --call-series on the agents.'
      - alert: FingerpostLimitNearlyReached
        for: 10m
        labels: {severity: warning}
        expr: max by (limit, limited_namespace) (fingerpost_limit_usage_ratio) > 0.8
        annotations:
          summary: '{{ with $labels.limited_namespace }}Namespace {{ . }}{{ else }}An agent{{ end }} needs {{ $value | humanizePercentage }} of the limit {{ $labels.limit }}.'
          runbook: 'Run "kubectl fingerpost check" to see whether objects are refused. Remove some, or raise the memory limit of the agents or the Helm value agent.budgetFactor.'
      - alert: FingerpostSidecarUndersized
        for: 15m
        labels: {severity: warning}
        expr: fingerpost_undersized_sidecars > 0
        annotations:
          summary: 'Sidecars on the node of the agent at {{ $labels.instance }} need more CPU or memory than they request.'
          runbook: 'Run "kubectl get events -A --field-selector reason=SidecarUndersized" to find the pods and the requests to set.'
