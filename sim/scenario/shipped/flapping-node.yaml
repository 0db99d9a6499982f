name: flapping-node
story: >-
  One node loses its network for six seconds, five times. It may be declared dead each time, and
  must rejoin. The other nodes must stay healthy.
nodes: 8
duration: 150s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: isolate, nodes: last, for: 6s, every: 20s, times: 5}
expect: {availability: 0.9, false-positives: 0}
