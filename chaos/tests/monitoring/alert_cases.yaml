# Cases for `promtool test rules`: every alert needs one in which it fires. Series have one sample a minute unless a case
# says otherwise; `_` is a failed scrape, and `stale` the first one.
rule_files: [../../../docs/deploy/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a node is down
    interval: 1m
    input_series:
      - {series: 'up{job="spandrel", instance="a:3200"}', values: 1 0x5}
      - {series: 'up{job="other", instance="b:80"}', values: 1 0x5}
    alert_rule_test:
      - alertname: SpandrelNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: spandrel, instance: "a:3200"}
            exp_annotations:
              summary: Start the node a:3200.

  - name: shards lack nodes
    interval: 1m
    input_series:
      - {series: 'spandrel_waiting_shards{node="a"}', values: 0 3x15}
      - {series: 'spandrel_shards_lacking_copies{node="a"}', values: 0 8x15}
    alert_rule_test:
      - alertname: SpandrelShardsWait
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "3 shards take no spans: bring back the nodes that hold them."
      - alertname: SpandrelShardsLackCopies
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "8 shards have too few copies: bring the missing node back, or add one."

  - name: a majority is lost, and an election is no such loss
    interval: 1m
    input_series:
      - {series: 'spandrel_majority_lost{node="a"}', values: 0 1 1 1}
      - {series: 'spandrel_majority_lost{node="b"}', values: 0 0 0 1}
    alert_rule_test:
      - alertname: SpandrelMajorityLost
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: "a reaches no majority of the voters, so no shard fails over: bring the voters back, or see `spandrel node recover --help`."

  - name: hours lack copies
    interval: 1m
    input_series:
      - {series: 'spandrel_hours_lacking_copies{node="a"}', values: 0 5x35}
    alert_rule_test:
      - alertname: SpandrelHoursLackCopies
        eval_time: 32m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "5 hours have too few copies: bring the missing node back or add one, and run `spandrel node repair`."

  - name: a disk hangs
    interval: 1m
    input_series:
      - {series: 'spandrel_disk_hangs{node="a"}', values: 0 1}
    alert_rule_test:
      - alertname: SpandrelDiskHangs
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: "Check the disk of a: it has not answered for 5 s."

  - name: a full disk is no lack of memory
    interval: 1m
    input_series:
      - {series: 'spandrel_pressure_level{node="a"}', values: 4x15}
      - {series: 'spandrel_pressure_level{node="b"}', values: 2x15}
      - {series: 'spandrel_pressure_level{node="c"}', values: 1x15}
    alert_rule_test:
      - alertname: SpandrelDiskIsFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: "a refuses spans, because its disk has reached the reserve: free disk space, or shorten the retention."
      - alertname: SpandrelMemoryPressure
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, node: b}
            exp_annotations:
              summary: "b decides traces before they are complete: raise --memory or add nodes."

  - name: a write error stops a node twice, the second time for hours, and a restart without one follows
    interval: 1m
    input_series:
      - {series: 'spandrel_storage_write_errors_total{node="a", store="journal"}', values: 0x39 stale _x1 1x57 stale _x119 2x49 stale 2x10}
      - {series: 'spandrel_storage_write_errors_total{node="a", store="raft"}', values: 0x300}
    alert_rule_test:
      - {alertname: SpandrelStorageWriteErrors, eval_time: 39m}
      - alertname: SpandrelStorageWriteErrors
        eval_time: 43m
        exp_alerts: &write_errors
          - exp_labels: {severity: critical, node: a, store: journal}
            exp_annotations:
              summary: "a could not write to its disk (journal), and may have restarted for it. Its log names file and cause: free disk space, or replace the disk."
      - {alertname: SpandrelStorageWriteErrors, eval_time: 90m}
      - {alertname: SpandrelStorageWriteErrors, eval_time: 225m, exp_alerts: *write_errors}
      - {alertname: SpandrelStorageWriteErrors, eval_time: 275m}

  - name: a block is lost for good, and another one is repaired
    interval: 1m
    input_series:
      - {series: 'spandrel_blocks_lost{node="a"}', values: 0 1x9}
      - {series: 'spandrel_blocks_lost{node="b"}', values: 0x6 1 0}
    alert_rule_test:
      - alertname: SpandrelBlocksLost
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: "a has lost blocks that no other node can replace. Put the files back, or run `spandrel node repair --i-accept-loss` there."

  - name: a write error comes before the first scrape, and another one after the counts were lost
    interval: 1m
    input_series:
      - {series: 'spandrel_storage_write_errors_total{node="a", store="journal"}', values: 5x59 0x4 1x5}
    alert_rule_test:
      - {alertname: SpandrelStorageWriteErrors, eval_time: 1m, exp_alerts: *write_errors}
      - {alertname: SpandrelStorageWriteErrors, eval_time: 62m}
      - {alertname: SpandrelStorageWriteErrors, eval_time: 67m, exp_alerts: *write_errors}

  - name: requests and spans are refused
    interval: 1m
    input_series:
      - {series: 'spandrel_requests_refused_total{zone="east", reason="low_priority"}', values: 0+9x20}
      - {series: 'spandrel_requests_refused_total{zone="east", reason="spans_per_second"}', values: 0+9x20}
      - {series: 'spandrel_token_refusals_total{reason="expired"}', values: 0+1x20}
      - {series: 'spandrel_token_refusals_total{reason="none"}', values: 0 1x20}
      - {series: 'spandrel_tenant_spans_total{tenant="shop", outcome="limit"}', values: 0+9x20}
      - {series: 'spandrel_tenant_spans_total{tenant="team", outcome="sampled"}', values: 0+9x20}
      - {series: 'spandrel_spans_rejected_total{reason="trace_id"}', values: 0+9x20}
    alert_rule_test:
      - alertname: SpandrelRefusesRequests
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: warning, zone: east, reason: low_priority}
            exp_annotations:
              summary: "Exports are refused in zone east (low_priority). memory, fair_share, low_priority: raise --memory or add nodes; disk_reserve: free disk space."
      - alertname: SpandrelRefusesTokens
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: warning, reason: expired}
            exp_annotations:
              summary: "Requests are refused for their token (expired), and senders drop such spans. `spandrel access show` lists those without a valid token."
      - alertname: SpandrelTenantOverLimit
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: warning, tenant: shop}
            exp_annotations:
              summary: "shop is over its limit: `spandrel tenant losses shop` says what to do."
      - alertname: SpandrelRejectsSpans
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: warning, reason: trace_id}
            exp_annotations:
              summary: "Fix the sender of invalid spans: trace_id."

  - name: the queues of one node stay long, and those of another have a burst
    interval: 1m
    input_series:
      - {series: 'spandrel_credit_waiting_requests{node="a"}', values: 4x15}
      - {series: 'spandrel_credit_waiting_requests{node="b"}', values: 0x3 90 0x11}
      - {series: 'spandrel_window_waiting_requests{node="a"}', values: 40x15}
      - {series: 'spandrel_window_waiting_requests{node="b"}', values: 0x3 90 0x11}
      - {series: 'spandrel_writer_queue_bytes{node="a"}', values: 50000000x15}
      - {series: 'spandrel_writer_queue_bytes{node="b"}', values: 500000x15}
      - {series: 'spandrel_credit_capacity_bytes{node="a"}', values: 200000000x15}
      - {series: 'spandrel_credit_capacity_bytes{node="b"}', values: 200000000x15}
    alert_rule_test:
      - alertname: SpandrelRequestsWaitForMemory
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "Exports queue for memory at a, and are refused after 5 s: raise --memory or add nodes."
      - alertname: SpandrelRequestsWaitForTheirTenant
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "Exports of busy tenants queue at a, so that others are served: add nodes, or limit the tenants that send most (`spandrel tenant set`)."
      - alertname: SpandrelJournalIsSlow
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "Spans queue for the journal of a: give it a faster disk, or add nodes."

  - name: a is late and then stops, b has a policy of an hour, and c had one until a moment ago
    interval: 1m
    input_series:
      - {series: 'spandrel_decision_wait_seconds{node="a", setting="max_age"}', values: 60x25}
      - {series: 'spandrel_decision_wait_seconds{node="b", setting="max_age"}', values: 3600x25}
      - {series: 'spandrel_decision_wait_seconds{node="c", setting="max_age"}', values: 3600 60x25}
      - {series: 'spandrel_decision_delay_seconds_bucket{node="a", le="180"}', values: 0x25}
      - {series: 'spandrel_decision_delay_seconds_bucket{node="a", le="300"}', values: 0+9x14 126x10}
      - {series: 'spandrel_decision_delay_seconds_bucket{node="a", le="+Inf"}', values: 0+9x14 126x10}
      - {series: 'spandrel_decision_delay_seconds_bucket{node="b", le="3600"}', values: 0x25}
      - {series: 'spandrel_decision_delay_seconds_bucket{node="b", le="7200"}', values: 0+9x25}
      - {series: 'spandrel_decision_delay_seconds_bucket{node="b", le="+Inf"}', values: 0+9x25}
      - {series: 'spandrel_oldest_open_trace_seconds{node="a"}', values: 170x14 200+60x10}
      - {series: 'spandrel_oldest_open_trace_seconds{node="b"}', values: 3601x25}
      - {series: 'spandrel_oldest_open_trace_seconds{node="c"}', values: 1000+60x25}
    alert_rule_test:
      - alertname: SpandrelDecisionsAreLate
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "a decides traces long after the policy's max_age: give it more processors or a faster disk, or add nodes."
      - alertname: SpandrelDecisionsHaveStopped
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: "A trace has waited 10m 20s for its verdict at a: read the node's log and `spandrel node status`, then restart the node."

  - name: some traces of a cannot be written, and b has failed only once
    interval: 1m
    input_series:
      - {series: 'spandrel_paging_failed_traces{node="a"}', values: 12x10}
      - {series: 'spandrel_paging_failed_traces{node="b"}', values: 0x4 12 0x4}
    alert_rule_test:
      - alertname: SpandrelCannotWriteBlocks
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: "a cannot write 12 kept traces to blocks, so its journal grows: `spandrel node status` names the error."

  - name: an indexer is stuck
    interval: 1m
    input_series:
      - {series: 'spandrel_index_lag_seconds{node="a", index="values"}', values: 0+60x20}
      - {series: 'spandrel_index_lag_seconds{node="a", index="search"}', values: 120x20}
    alert_rule_test:
      - alertname: SpandrelIndexLags
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, index: values}
            exp_annotations:
              summary: "The values index of a is 17m 0s behind, so searches are slower. Unless it is being rebuilt, look for errors in the node's log, or add processors."

  - name: the disk of a fills up, and the journal of the new node b grows for an hour
    interval: 5m
    input_series:
      - {series: 'spandrel_disk_free_bytes{node="a"}', values: 1000-1x90}
      - {series: 'spandrel_disk_free_bytes{node="b"}', values: 1000-20x12 760x78}
    alert_rule_test:
      - {alertname: SpandrelDiskFillsUp, eval_time: 2h}
      - alertname: SpandrelDiskFillsUp
        eval_time: 7h5m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "The disk of a is full within four days: shorten the retention, move hours to the cold tier sooner, or add disk or nodes."

  - name: a expects a full disk, the hours of b go in time, and c has a month
    interval: 5m
    input_series:
      - {series: 'spandrel_disk_lasts_seconds{node="a"}', values: 200000x15}
      - {series: 'spandrel_disk_lasts_seconds{node="b"}', values: Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf}
      - {series: 'spandrel_disk_lasts_seconds{node="c"}', values: 2600000x15}
    alert_rule_test:
      - alertname: SpandrelDiskFillsUp
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "The disk of a is full within four days: shorten the retention, move hours to the cold tier sooner, or add disk or nodes."

  - name: the store fails for a, b sees a short failure, and the hours of b wait for their turn
    interval: 5m
    input_series:
      - {series: 'spandrel_cold_failing{node="a"}', values: 1x30}
      - {series: 'spandrel_cold_failing{node="b"}', values: 0 0 0 1 1 0x25}
      - {series: 'spandrel_cold_waiting_hours{node="a"}', values: 3x11 4x11 5x6}
      - {series: 'spandrel_cold_waiting_hours{node="b"}', values: 2x30}
    alert_rule_test:
      - alertname: SpandrelColdTierFails
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "The cold tier fails on a, so its hours stay on its disk: `spandrel cold status` says why."
      - {alertname: SpandrelHoursWaitForArchives, eval_time: 90m}
      - alertname: SpandrelHoursWaitForArchives
        eval_time: 125m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "5 hours of a are in no archive yet: see `spandrel cold status`, and check the bandwidth to the store."

  - name: a has found lost archives, and those that b has found are archived again
    interval: 5m
    input_series:
      - {series: 'spandrel_cold_lost_archives{node="a"}', values: 3x5}
      - {series: 'spandrel_cold_lost_archives{node="b"}', values: 0 0 0 1 1 0}
    alert_rule_test:
      - alertname: SpandrelArchivesLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: "The cold store has lost archives: stop any lifecycle rule that deletes objects, and see `spandrel cold status`."

  - name: a disk lost data
    interval: 1m
    input_series:
      - {series: 'spandrel_inventory_spans_mended_total{node="a"}', values: 0x3}
      - {series: 'spandrel_inventory_pages_replaced_total{node="a"}', values: 0 0 1 1}
    alert_rule_test:
      - alertname: SpandrelDataMended
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "Check the disk of a: it lost data, which the node fetched from another one."

  - name: the journal of a is too small, b has a short recovery window, and c is new with a long one
    interval: 5m
    input_series:
      - {series: 'spandrel_journal_age_seconds{node="a"}', values: 3000-10x30}
      - {series: 'spandrel_journal_recovery_window_seconds{node="a"}', values: 3600x30}
      - {series: 'spandrel_journal_age_seconds{node="b"}', values: 1000-10x30}
      - {series: 'spandrel_journal_recovery_window_seconds{node="b"}', values: 600x30}
      - {series: 'spandrel_journal_age_seconds{node="c"}', values: 0+300x30}
      - {series: 'spandrel_journal_recovery_window_seconds{node="c"}', values: 86400x30}
    alert_rule_test:
      - alertname: SpandrelJournalIsShort
        eval_time: 130m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "Raise --journal-max-bytes of a: dropped traces are forgotten before the recovery window ends."

  - name: attributes have many values by the end of an hour, and one of them has its rule already
    interval: 1m
    input_series:
      - {series: 'spandrel_attribute_values{tenant="shop", key="db.statement", indexed="true"}', values: 0+2000x60 0+2000x10}
      - {series: 'spandrel_attribute_values{tenant="shop", key="\"}, do: drop}\n*", indexed="true"}', values: 200000x70}
      - {series: 'spandrel_attribute_values{tenant="shop", key="url.full", indexed="false"}', values: 200000x70}
      - {series: 'spandrel_attribute_values{tenant="shop", key="user.id", indexed="true"}', values: 90000x70}
    alert_rule_test:
      - alertname: SpandrelAttributeHasManyValues
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: info, tenant: shop, key: db.statement}
            exp_annotations:
              summary: 'An attribute has about 120k values an hour on one node. If nobody searches for it, a rule keeps it out of the indexes: - {key: "db.statement", do: no_index, tenants: ["shop"]}'
          - exp_labels: {severity: info, tenant: shop, key: "\"}, do: drop}\n*"}
            exp_annotations:
              summary: 'An attribute has about 200k values an hour on one node. If nobody searches for it, a rule keeps it out of the indexes: - {key: "\"}, do: drop}\n*", do: no_index, tenants: ["shop"]} Mind that a final * in a rule matches any text.'

  - name: a tenant has more keys than are indexed
    interval: 1m
    input_series:
      - {series: 'spandrel_attribute_beyond_index_keys{tenant="shop", key="cart.17"}', values: 1x10}
      - {series: 'spandrel_attribute_beyond_index_keys{tenant="shop", key="cart.3"}', values: 1 0x10}
    alert_rule_test:
      - alertname: SpandrelTenantHasTooManyKeys
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: info, tenant: shop, key: cart.17}
            exp_annotations:
              summary: 'shop is over its limit index_keys, so searches for "cart.17" are slower. `spandrel tenant keys shop` lists its keys: raise the limit, or give useless ones the rule no_index.'

  - name: the error reserve is too small
    interval: 1m
    input_series:
      - {series: 'spandrel_error_reserve_spans_total{tenant="shop", outcome="refused"}', values: 0+9x10}
      - {series: 'spandrel_error_reserve_spans_total{tenant="billing", outcome="stored"}', values: 0+9x10}
    alert_rule_test:
      - alertname: SpandrelRefusesErrorSpans
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, tenant: shop}
            exp_annotations:
              summary: "The error spans in refused requests of shop exceed its reserve: raise its rate limits or error_reserve, or add nodes."

  - name: propagation is broken, but not where faults are a small share or rare
    interval: 1m
    input_series:
      - {series: 'spandrel_propagation_checked_total{node="a", tenant="shop", check="unlinked_consumer"}', values: 0+20x40}
      - {series: 'spandrel_propagation_checked_total{node="b", tenant="shop", check="unlinked_consumer"}', values: 0+20x40}
      - {series: 'spandrel_propagation_faults_total{node="a", tenant="shop", check="unlinked_consumer"}', values: 0+10x40}
      - {series: 'spandrel_propagation_checked_total{node="a", tenant="shop", check="orphan_span"}', values: 0+200x40}
      - {series: 'spandrel_propagation_faults_total{node="a", tenant="shop", check="orphan_span"}', values: 0+10x40}
      - {series: 'spandrel_propagation_checked_total{node="a", tenant="quiet", check="orphan_span"}', values: 0+0.5x40}
      - {series: 'spandrel_propagation_faults_total{node="a", tenant="quiet", check="orphan_span"}', values: 0+0.5x40}
    alert_rule_test:
      - alertname: SpandrelPropagationBroken
        eval_time: 25m
        exp_alerts: []
      - alertname: SpandrelPropagationBroken
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning, tenant: shop, check: unlinked_consumer}
            exp_annotations:
              summary: "25% of the checked spans of shop fail unlinked_consumer: `spandrel doctor --tenant shop` names the service and the fix."

  - name: a clock leaps
    interval: 1m
    input_series:
      - {series: 'spandrel_expiry_paused{node="a"}', values: 0 1x5}
      - {series: 'spandrel_expiry_paused{node="b"}', values: 0x6}
    alert_rule_test:
      - alertname: SpandrelExpiryPaused
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations:
              summary: "The clock of a has leapt by more than a day, so expiry is paused. Correct the clock, or confirm it with `spandrel retention resume`."

  - name: a certificate between nodes expires
    interval: 1m
    input_series:
      - {series: 'spandrel_link_certificate_expiry_seconds{node="a", certificate="node"}', values: 259200x65}
      - {series: 'spandrel_link_certificate_expiry_seconds{node="a", certificate="authority"}', values: 8640000x65}
    alert_rule_test:
      - alertname: SpandrelLinkCertificateExpires
        eval_time: 62m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, certificate: node}
            exp_annotations:
              summary: "Renew the node certificate in --link-tls-dir of a, and restart the node: it expires in 3d 0h 0m 0s."

  - name: a certificate and a token expire
    interval: 1m
    input_series:
      - {series: 'spandrel_certificate_expiry_seconds{node="a"}', values: 86400x65}
      - {series: 'spandrel_certificate_expiry_seconds{node="b"}', values: 8640000x65}
      - {series: 'spandrel_token_expiry_seconds{node="a"}', values: 172800x65}
    alert_rule_test:
      - alertname: SpandrelCertificateExpires
        eval_time: 62m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations:
              summary: "Renew the certificate of a: it expires in 1d 0h 0m 0s."
      - alertname: SpandrelTokenExpires
        eval_time: 62m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "A token expires in 2d 0h 0m 0s: `spandrel token list` names it. Replace it, then revoke it."
