# Alert rules for Prometheus: name this file under `rule_files`. The job of the scrape configuration is `spandrel`.
groups:
  - name: spandrel
    rules:
      - alert: SpandrelNodeDown
        expr: up{job="spandrel"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Start the node {{ $labels.instance }}.
      - alert: SpandrelShardsWait
        expr: max(spandrel_waiting_shards) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards take no spans: bring back the nodes that hold them."
      - alert: SpandrelShardsLackCopies
        expr: max(spandrel_shards_lacking_copies) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards have too few copies: bring the missing node back, or add one."
      - alert: SpandrelMajorityLost
        expr: spandrel_majority_lost == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} reaches no majority of the voters, so no shard fails over: bring the voters back, or see `spandrel node recover --help`."
      # Copying begins when a node has been down for ten minutes.
      - alert: SpandrelHoursLackCopies
        expr: max(spandrel_hours_lacking_copies) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hours have too few copies: bring the missing node back or add one, and run `spandrel node repair`."
      - alert: SpandrelDiskHangs
        expr: spandrel_disk_hangs == 1
        labels: {severity: critical}
        annotations:
          summary: "Check the disk of {{ $labels.node }}: it has not answered for 5 s."
      - alert: SpandrelDiskIsFull
        expr: spandrel_pressure_level == 4
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} refuses spans, because its disk has reached the reserve: free disk space, or shorten the retention."
      # The counter continues over restarts, and an error may have kept the node down for days. So the first part compares with
      # the last value that was seen half an hour ago or earlier, or with 0. The second part is for a counter that began anew.
      - alert: SpandrelStorageWriteErrors
        expr: |
          max by (node, store) (spandrel_storage_write_errors_total) > (
            max by (node, store) (last_over_time(spandrel_storage_write_errors_total[7d] offset 30m))
            or 0 * max by (node, store) (spandrel_storage_write_errors_total)
          )
          or max by (node, store) (increase(spandrel_storage_write_errors_total[30m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} could not write to its disk ({{ $labels.store }}), and may have restarted for it. Its log names file and cause: free disk space, or replace the disk."
      - alert: SpandrelBlocksLost
        expr: max by (node) (spandrel_blocks_lost) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has lost blocks that no other node can replace. Put the files back, or run `spandrel node repair --i-accept-loss` there."
      - alert: SpandrelRefusesRequests
        expr: sum by (zone, reason) (rate(spandrel_requests_refused_total{reason!~"spans_per_second|bytes_per_second"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Exports are refused{{ with $labels.zone }} in zone {{ . }}{{ end }} ({{ $labels.reason }}). memory, fair_share, low_priority: raise --memory or add nodes; disk_reserve: free disk space."
      # Every reason is counted from 0. The window covers a sampler that asks every five minutes, and one refusal, such as
      # that of a browser before its login, has left it before the alert fires.
      - alert: SpandrelRefusesTokens
        expr: sum by (reason) (rate(spandrel_token_refusals_total[6m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Requests are refused for their token ({{ $labels.reason }}), and senders drop such spans. `spandrel access show` lists those without a valid token."
      - alert: SpandrelRefusesErrorSpans
        expr: sum by (tenant) (rate(spandrel_error_reserve_spans_total{outcome="refused"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The error spans in refused requests of {{ $labels.tenant }} exceed its reserve: raise its rate limits or error_reserve, or add nodes."
      - alert: SpandrelTenantOverLimit
        expr: sum by (tenant) (rate(spandrel_tenant_spans_total{outcome="limit"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.tenant }} is over its limit: `spandrel tenant losses {{ $labels.tenant }}` says what to do."
      - alert: SpandrelMemoryPressure
        expr: spandrel_pressure_level >= 2 < 4
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} decides traces before they are complete: raise --memory or add nodes."
      - alert: SpandrelRequestsWaitForMemory
        expr: avg_over_time(spandrel_credit_waiting_requests[5m]) >= 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Exports queue for memory at {{ $labels.node }}, and are refused after 5 s: raise --memory or add nodes."
      - alert: SpandrelRequestsWaitForTheirTenant
        expr: avg_over_time(spandrel_window_waiting_requests[5m]) >= 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Exports of busy tenants queue at {{ $labels.node }}, so that others are served: add nodes, or limit the tenants that send most (`spandrel tenant set`)."
      - alert: SpandrelJournalIsSlow
        expr: avg_over_time(spandrel_writer_queue_bytes[5m]) > spandrel_credit_capacity_bytes / 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Spans queue for the journal of {{ $labels.node }}: give it a faster disk, or add nodes."
      # A quantile from the buckets is at most twice the true one. A trace keeps the policy under which it began, for up to an hour.
      - alert: SpandrelDecisionsAreLate
        expr: |
          histogram_quantile(0.99, sum by (node, le) (rate(spandrel_decision_delay_seconds_bucket[5m])))
          > 2 * max by (node) (max_over_time(spandrel_decision_wait_seconds{setting="max_age"}[70m])) + 30
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} decides traces long after the policy's max_age: give it more processors or a faster disk, or add nodes."
      - alert: SpandrelDecisionsHaveStopped
        expr: |
          max by (node) (spandrel_oldest_open_trace_seconds)
          > max by (node) (max_over_time(spandrel_decision_wait_seconds{setting="max_age"}[70m])) + 120
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A trace has waited {{ $value | humanizeDuration }} for its verdict at {{ $labels.node }}: read the node's log and `spandrel node status`, then restart the node."
      - alert: SpandrelCannotWriteBlocks
        expr: spandrel_paging_failed_traces > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} cannot write {{ $value }} kept traces to blocks, so its journal grows: `spandrel node status` names the error."
      - alert: SpandrelIndexLags
        expr: spandrel_index_lag_seconds > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.index }} index of {{ $labels.node }} is {{ $value | humanizeDuration }} behind, so searches are slower. Unless it is being rebuilt, look for errors in the node's log, or add processors."
      - alert: SpandrelRejectsSpans
        expr: sum by (reason) (rate(spandrel_spans_rejected_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Fix the sender of invalid spans: {{ $labels.reason }}."
      # The node's estimate knows when hours expire or move. The trend also sees the journal and other programs' files, but not
      # in the first hours of a node: its journal grows only until it covers the recovery window.
      - alert: SpandrelDiskFillsUp
        expr: |
          spandrel_disk_lasts_seconds < 4 * 86400
          or (predict_linear(spandrel_disk_free_bytes[6h], 4 * 86400) < 0 and spandrel_disk_free_bytes offset 6h)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.node }} is full within four days: shorten the retention, move hours to the cold tier sooner, or add disk or nodes."
      - alert: SpandrelColdTierFails
        expr: spandrel_cold_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cold tier fails on {{ $labels.node }}, so its hours stay on its disk: `spandrel cold status` says why."
      # A node notices within 10 minutes that another one has archived the hour again.
      - alert: SpandrelArchivesLost
        expr: spandrel_cold_lost_archives > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The cold store has lost archives: stop any lifecycle rule that deletes objects, and see `spandrel cold status`."
      # An hour waits until it is archived, and on a further replica until that node's turn.
      - alert: SpandrelHoursWaitForArchives
        expr: spandrel_cold_waiting_hours > 2
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hours of {{ $labels.node }} are in no archive yet: see `spandrel cold status`, and check the bandwidth to the store."
      - alert: SpandrelDataMended
        expr: increase(spandrel_inventory_spans_mended_total[1d]) + increase(spandrel_inventory_pages_replaced_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Check the disk of {{ $labels.node }}: it lost data, which the node fetched from another one."
      # The journal of a new node is short too, but its age never falls.
      - alert: SpandrelJournalIsShort
        expr: spandrel_journal_age_seconds < spandrel_journal_recovery_window_seconds and resets(spandrel_journal_age_seconds[1h]) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "Raise --journal-max-bytes of {{ $labels.node }}: dropped traces are forgotten before the recovery window ends."
      # The count begins anew each hour. Clients choose keys, so the text quotes them.
      - alert: SpandrelAttributeHasManyValues
        expr: max by (tenant, key) (max_over_time(spandrel_attribute_values{indexed!="false"}[70m])) > 100000
        labels: {severity: info}
        annotations:
          summary: >-
            An attribute has about {{ $value | humanize }} values an hour on one node. If nobody searches for it, a rule keeps it out of the indexes:
            - {key: {{ $labels.key | printf "%q" }}, do: no_index{{ with $labels.tenant }}, tenants: [{{ printf "%q" . }}]{{ end }}}
            {{- if match "[*]$" $labels.key }} Mind that a final * in a rule matches any text.{{ end }}
      - alert: SpandrelTenantHasTooManyKeys
        expr: max by (tenant, key) (spandrel_attribute_beyond_index_keys) > 0
        for: 5m
        labels: {severity: info}
        annotations:
          summary: >-
            {{ $labels.tenant }} is over its limit index_keys, so searches for {{ $labels.key | printf "%q" }} are slower.
            `spandrel tenant keys {{ $labels.tenant }}` lists its keys: raise the limit, or give useless ones the rule no_index.
      - alert: SpandrelPropagationBroken
        expr: >-
          sum by (tenant, check) (rate(spandrel_propagation_faults_total[10m]))
          / sum by (tenant, check) (rate(spandrel_propagation_checked_total[10m])) > 0.1
          and sum by (tenant, check) (rate(spandrel_propagation_faults_total[10m])) > 1 / 60
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the checked spans of {{ $labels.tenant }} fail {{ $labels.check }}:
            `spandrel doctor --tenant {{ $labels.tenant }}` names the service and the fix.
      - alert: SpandrelCertificateExpires
        expr: spandrel_certificate_expiry_seconds < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Renew the certificate of {{ $labels.node }}: it expires in {{ $value | humanizeDuration }}."
      - alert: SpandrelLinkCertificateExpires
        expr: spandrel_link_certificate_expiry_seconds < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            Renew the {{ $labels.certificate }} certificate in --link-tls-dir of {{ $labels.node }}, and restart the node:
            it expires in {{ $value | humanizeDuration }}.
      - alert: SpandrelExpiryPaused
        expr: spandrel_expiry_paused == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The clock of {{ $labels.node }} has leapt by more than a day, so expiry is paused. Correct the clock, or confirm it with `spandrel retention resume`."
      - alert: SpandrelTokenExpires
        expr: min(spandrel_token_expiry_seconds) < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A token expires in {{ $value | humanizeDuration }}: `spandrel token list` names it. Replace it, then revoke it."
