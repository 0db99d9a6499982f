name: split-brain
story: >-
  The network splits in two and heals. Each side declares the other dead and serves all keys,
  because gossip gives no mutual exclusion. After healing, both sides agree on one table.
nodes: 10
duration: 120s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: partition, nodes: 2/5, for: 40s}
expect: {availability: 0.9}
