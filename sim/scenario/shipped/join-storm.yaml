name: join-storm
story: >-
  All nodes start at once, as in a deployment, and learn of each other in different orders. Their
  tables must converge without false suspicions.
nodes: 30
stagger: 1ms
duration: 20s
workload: {rate: 100, writes: 0.3}
expect: {availability: 1, false-positives: 0}
