name: rolling-restart
story: >-
  Each node in turn stops gracefully and restarts. No call should fail, whether it is idempotent or
  not.
nodes: 8
duration: 100s
workload: {rate: 200, writes: 0.5, work: 2ms}
timeline:
  - {at: 5s, do: stop, nodes: all, for: 4s, each: 10s}
expect: {availability: 1, false-positives: 0}
