name: shifting-load
story: >-
  A few keys get most of the calls, and after a minute other keys do. Each time, balancing moves
  partitions away from the busiest nodes, and no call fails. See the plot of the load per node, and
  compare it with --set rebalance=false.
nodes: 6
duration: 120s
rebalance: true
workload:
  rate: 600
  writes: 0.3
  keys: {count: 1000, distribution: zipf, skew: 0.99, shift: 60s}
expect: {availability: 1, false-positives: 0}
