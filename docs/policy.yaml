# A policy file with every kind of policy, to copy from. `spandrel policy check FILE` reads one without applying it.
# What each field means is in docs/reference/policies.md.

# When a trace is decided.
decision:
  idle: 10s        # its root has ended and no span came for this long (10ms to 1h; 10s)
  max_age: 60s     # at the latest after this (10ms to 1h; 60s)

# A drop policy that applies drops the trace. Otherwise any policy that says keep keeps it.
policies:
  - name: probes
    type: drop
    drop_sub_policy:                 # all of them must apply
      - type: string_attribute
        key: http.route
        values: [/health, /ready]
      - type: not
        not_sub_policy:
          type: status_code
          status_codes: [ERROR]

  # Conditions on spans: some span of the trace (or its resource) satisfies them.
  - name: errors
    type: status_code
    status_codes: [ERROR]            # OK, ERROR, UNSET
  - name: admin
    type: string_attribute
    key: http.route
    values: ['^/admin/']
    enabled_regex_matching: true     # anywhere in the text, unless anchored
  - name: not a browser
    type: string_attribute
    key: user_agent.name
    values: [Chrome, Firefox, Safari]
    invert_match: true               # no span of the trace has one of the values
  - name: server errors
    type: numeric_attribute
    key: http.response.status_code
    min_value: 500
    max_value: 599
  - name: asked for
    type: boolean_attribute
    key: app.keep_trace
    value: true
  - name: canary
    type: trace_state
    key: deploy
    values: [canary]
  - name: sampled upstream
    type: trace_flags
  - name: payment
    type: service
    values: [pay, cart]
  - name: slow payments
    type: traceql                    # the conditions in braces hold on one span; the query needs quotes
    query: '{ span.http.route = "/pay" && duration > 200ms }'

  # Conditions on the trace.
  - name: slow
    type: latency
    threshold_ms: 1000               # this or longer; with an upper threshold, longer than this
    upper_threshold_ms: 3600000      # and at most this
  - name: large
    type: span_count
    min_spans: 1000
  - name: staging
    type: tenant
    values: [staging]
  - name: paying
    type: tier
    values: [gold, premium]          # tiers of `spandrel tenant apply`; a tenant that names none is of `default`

  # Several conditions together, and how many of such traces to keep.
  - name: a tenth of search
    type: and
    and_sub_policy:
      - type: service
        values: [search]
      - type: probabilistic
        sampling_percentage: 10
  - name: some exports
    type: and
    and_sub_policy:
      - type: string_attribute
        key: service.name
        values: [export]
      - type: rate_limiting
        spans_per_second: 500
  - name: some imports
    type: and
    and_sub_policy:
      - type: string_attribute
        key: service.name
        values: [import]
      - type: bytes_limiting
        bytes_per_second: 100000
        burst_capacity: 500000

  # One limit shared out.
  - name: batch jobs
    type: composite
    max_total_spans_per_second: 1000
    policy_order: [slow jobs, other jobs]
    composite_sub_policy:
      - name: slow jobs
        type: and
        and_sub_policy:
          - {type: tenant, values: [batch]}
          - {type: latency, threshold_ms: 60000}
      - name: other jobs
        type: tenant
        values: [batch]
    rate_allocation:
      - {policy: slow jobs, percent: 70}

  # All traces of a service up to a rate, above it an even sample that meets the rate.
  - name: batch
    type: and
    and_sub_policy:
      - {type: service, values: [batch]}
      - {type: throughput, traces_per_second: 5}

  # The rest: all healthy traces up to a rate. Above it common traces are thinned, and rare ones stay.
  - name: healthy
    type: dynamic
    traces_per_second: 100
    attributes: [http.response.status_code]

# Keep the producers and consumers that are linked to a failed trace (docs/reference/flows.md). These are the defaults.
flows:
  traces: 16              # for one failed trace, in each direction
  hops: 3
  max_wait: 15m
  traces_per_second: 50   # on each node

# In which order a node that runs out of memory decides early: low first, errors always last.
priorities:
  services: {load-test: low, pay: high}    # a service counts before the tenant, and the tenant before its tier
  tenants: {staging: low, shop: high}
  tiers: {free: low, premium: high}
