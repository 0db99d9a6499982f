name: found-2
story: "Found by meshnode sim fuzz with seed 2. It breaks expectations-met: detect: all nodes detected the crash of n001 after 1.51 s; want at most 1ms"
seed: 2
nodes: 2
profile: local
duration: 3s
versions:
  - v1
  - v2
rebalance: true
partitions: 1024
join: first
timeline:
  - at: 1s
    do: crash
    nodes: 1
expect:
  detect: 1ms
  false-positives: 0
