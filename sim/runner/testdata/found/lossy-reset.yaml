name: lossy-reset
story: >-
  Connections are reset on links that lose packets. No live member may be dropped.
  One was, when memberlist's queue lost its refutation; TestContractSentinelKeepsBroadcasts covers that cause.
seed: 19
nodes: 3
profile: local
duration: 28s
partitions: 1024
link:
  loss: 0.01
  duplicate: 0.01
  reorder: 0.05
  jitter: 5ms
workload:
  rate: 200.0
  clients: 2
  keys:
    count: 200
  writes: 0.5
  work: uniform 0s 16ms
timeline:
  - at: 5.733s
    do: reset
    nodes: 0
