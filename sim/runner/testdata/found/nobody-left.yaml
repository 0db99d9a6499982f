name: nobody-left
story: >-
  A node starts again when all others are down. It is right not to found a cluster.
seed: 9007007
nodes: 3
profile: local
duration: 8.296s
partitions: 1024
timeline:
  - at: 1s
    do: crash
    nodes: 1
    for: 5.296s
  - at: 5.216s
    do: crash
    nodes: 2
  - at: 4.801s
    do: stop
    nodes: 0
expect:
  false-positives: 0
