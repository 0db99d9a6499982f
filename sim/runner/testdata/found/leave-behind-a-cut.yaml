name: leave-behind-a-cut
story: >-
  A member leaves on one side of a cut. The other side cannot know yet.
seed: 9100091
nodes: 5
profile: local
duration: 46s
partitions: 1024
link:
  latency: pareto 500µs 2.5
  loss: 0.01
  duplicate: 0.01
  reorder: 0.05
  jitter: 5ms
workload:
  clients: 2
  keys:
    count: 200
  writes: 0.5
  work: uniform 0s 10ms
timeline:
  - at: 17.459s
    do: crash
    nodes: 3
    for: 2.562s
  - at: 7.728s
    do: impostor
    nodes: 0
  - at: 5.425s
    do: pause
    nodes: 1
    for: 7.147s
  - at: 5.969s
    do: partition
    nodes: 0-1
    for: 8.399s
  - at: 8.464s
    do: crash
    nodes: 2
    for: 10.509s
  - at: 10.414s
    do: half-open
    nodes: 3
  - at: 6s
    do: pause
    nodes: 2
    for: 35s
  - at: 6s
    do: isolate
    nodes: 2
    for: 34s
  - at: 11s
    do: stop
    nodes: 4
expect:
  false-positives: 0
