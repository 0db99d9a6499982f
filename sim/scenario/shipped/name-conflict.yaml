name: name-conflict
story: >-
  A second process starts with the name of a live node. It must be rejected before any call is
  routed to it, without affecting the first.
nodes: 6
duration: 40s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: impostor, nodes: 3}
expect: {availability: 1, false-positives: 0, moved: 1}
