name: crash-one
story: >-
  One process is killed, and its connections are reset. Callers fail over at once, after the
  fallback owner has probed it. Gossip removes the dead node some seconds later.
nodes: 10
duration: 60s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: crash, nodes: last}
expect: {availability: 0.99, false-positives: 0}
