# The default policy: keep what went wrong or was slow, and a steady sample of the rest that prefers rare traces.

decision:
  idle: 10s      # decide when the root has ended and no span came for this long
  max_age: 60s   # decide at the latest after this

policies:
  - name: errors
    type: status_code
    status_codes: [ERROR]

  - name: slow
    type: latency
    threshold_ms: 1000

  - name: healthy
    type: dynamic
    traces_per_second: 100   # per node; above it common traces are thinned, and rare ones stay
    attributes: [http.response.status_code]

flows: {}   # keep the producers and consumers that are linked to a failed trace
