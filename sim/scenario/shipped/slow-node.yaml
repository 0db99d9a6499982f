name: slow-node
story: >-
  One overloaded node takes 5 ms for every packet and call. It should keep its keys, or lose them
  only briefly, and slow down only the calls to them.
nodes: 8
duration: 90s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: slow, nodes: last, work: 5ms, for: 40s}
expect: {availability: 0.98}
