name: no-address-left
story: >-
  All members move or end, and two observers know only their former addresses. Nobody can heal that.
seed: 93400103
nodes: 4
profile: local
duration: 12.843s
partitions: 1024
workload:
  clients: 2
  keys:
    count: 200
  writes: 0.5
  work: uniform 0s 7ms
timeline:
  - at: 1s
    do: isolate
    nodes: 0
    for: 9.843s
  - at: 2.197s
    do: move
    nodes: 0
  - at: 6.357s
    do: move
    nodes: 2
  - at: 2.695s
    do: crash
    nodes: 3
  - at: 5.631s
    do: stop
    nodes: 1
expect:
  false-positives: 0
