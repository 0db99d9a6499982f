name: outcast-loses-seeds
story: >-
  A node that nobody reaches is refused. Then its seeds go away, and its last error is another.
seed: 9101418
nodes: 3
profile: local
duration: 20.112s
partitions: 1024
workload:
  keys:
    count: 200
  writes: 0.5
  work: uniform 0s 17ms
timeline:
  - at: 8.112s
    do: unreachable
    nodes: 0
    for: 10s
  - at: 9.765s
    do: move
    nodes: 2
  - at: 1s
    do: crash
    nodes: 1
expect:
  false-positives: 0
