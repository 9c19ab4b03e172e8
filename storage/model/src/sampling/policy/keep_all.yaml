# Keep every trace.

policies:
  - name: everything
    type: always_sample
