name: unreachable-address
story: >-
  Two nodes advertise wrong addresses, an unused one and that of a member. Every attempt to join
  must be rejected, and no table may change.
nodes: 5
profile: local
duration: 110s
workload: {rate: 100, writes: 0.3}
timeline:
  - {at: 30s, do: unreachable, for: 30s}
  - {at: 70s, do: unreachable, nodes: 2, for: 30s}
expect: {availability: 1, false-positives: 0}
