name: asymmetric-link
story: >-
  The links from one node to two others fail in one direction. Indirect probes must keep it from
  being declared dead, and calls must still reach it.
nodes: 8
duration: 90s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: cut, nodes: last, to: 0-1, one-way: true, for: 40s}
expect: {availability: 0.97, false-positives: 0}
