# A file of rules for Prometheus. docs/observe.md says what to do after each alert.
groups:
  - name: weave-net
    rules:
      # The operator puts the namespace before the name of the job.
      - alert: WeaveMetricsMissing
        expr: up{job=~"(.+/)?weave-net"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} serves no metrics."
      - alert: WeaveServiceDown
        expr: weave_service_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} does not answer on {{ $labels.instance }}."
      # Each error in the list of `weave status`. A service without an answer has the alert above,
      # and missing policies have a faster one.
      - alert: WeaveProblem
        expr: weave_problems{severity="error",kind!="policies-missing"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} on {{ $labels.instance }} reports the error {{ $labels.kind }}."
      - alert: WeaveNodeNotReady
        expr: weave_cni_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "weave-net cannot add pods on {{ $labels.instance }}."
      - alert: WeavePathFailed
        expr: sum by (instance) (weave_connections{state="failed"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Packets of pods on {{ $labels.instance }} do not reach {{ $value }} other nodes."
      - alert: WeavePoliciesNotReady
        expr: weavenpc_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "New pods on {{ $labels.instance }} wait for their network policies."
      - alert: WeavePoliciesStale
        expr: weavenpc_policies_stale_seconds > 120
        labels: {severity: critical}
        annotations:
          summary: "Policies on {{ $labels.instance }} have been stale for {{ $value | humanizeDuration }}: {{ $labels.reason }}."
      - alert: WeavePoliciesMissing
        expr: weave_router_problems{kind="policies-missing"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The kernel of {{ $labels.instance }} lacks the policies, so protected pods get no new connections."
      - alert: WeavePodsWaitForAddresses
        expr: weave_ipam_pending_allocates > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} pods on {{ $labels.instance }} wait for an address."
      - alert: WeaveAddressConflict
        expr: weave_ips{state="local-conflicting"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} pods on {{ $labels.instance }} use addresses that another node owns."
      - alert: WeaveRangeNearlyFull
        expr: sum by (family) (weave_ips{state="local-free"}) / max by (family) (weave_max_ips) < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.family }} pod range are free."
      - alert: WeaveAddressesUnreachable
        expr: weave_ipam_unreachable_percentage > 25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach the owners of {{ $value | humanize }} % of the pod range."
      - alert: WeavePeerUnreachable
        expr: weave_gossip_peers{reachable="no"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach {{ $value }} peers of the mesh."
      - alert: WeaveAddsFail
        expr: rate(weave_cni_requests_total{command="ADD",result="failed"}[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Pods on {{ $labels.instance }} repeatedly get no network."
      - alert: WeaveDelsWait
        expr: weave_cni_stored_dels > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The network of {{ $value }} deleted pods on {{ $labels.instance }} is not removed."
      - alert: WeaveServiceFails
        expr: weave_service_failures > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A write, repair or check of {{ $labels.service }} on {{ $labels.instance }} keeps failing."
      - alert: WeaveDataPathProblem
        expr: weave_router_problems > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The router on {{ $labels.instance }} reports {{ $labels.kind }}."
      - alert: WeavePathRelayed
        expr: weave_paths_relayed{reason="fault"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} paths from {{ $labels.instance }} take a relay, because their own tunnels fail."
      - alert: WeavePathNarrowed
        expr: weave_paths_narrowed > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} paths from {{ $labels.instance }} carry smaller packets than both ends allow."
      - alert: WeaveKernelChanged
        expr: weave_router_drift > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Another program on {{ $labels.instance }} changed the network of pods."
      - alert: WeaveKernelChangesRepeat
        expr: rate(weave_router_repairs_total[10m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Another program on {{ $labels.instance }} keeps undoing changes of the router."
      - alert: WeaveConnectionsRefused
        expr: increase(weave_router_dropped_packets_total{reason="connections"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The router on {{ $labels.instance }} refuses new connections of pods that have too many."
      - alert: WeavePacketsDropped
        expr: rate(weave_router_dropped_packets_total[5m]) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "The router on {{ $labels.instance }} drops packets: {{ $labels.reason }}."
      - alert: WeaveEnforcementGap
        expr: increase(weavenpc_enforcement_gaps_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Another program on {{ $labels.instance }} removed or changed the rules of network policies."
      - alert: WeavePolicyProblem
        expr: max(weavenpc_policies_with_problems) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} network policies have problems."
