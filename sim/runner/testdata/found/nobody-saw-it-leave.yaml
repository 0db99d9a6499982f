name: nobody-saw-it-leave
story: >-
  The only node that heard of a leave restarts. A frozen one then brings the member back until
  probes fail.
seed: 9123365
nodes: 3
profile: local
duration: 43s
partitions: 1024
join: first
workload:
  keys:
    count: 200
  writes: 0.5
  work: uniform 0s 16ms
timeline:
  - at: 17.473s
    do: crash
    nodes: 2
    for: 1.127s
  - at: 9.869s
    do: restart
    nodes: 0
  - at: 3s
    do: pause
    nodes: 1
    for: 35s
  - at: 3s
    do: isolate
    nodes: 1
    for: 34s
  - at: 8s
    do: stop
    nodes: 2
expect:
  false-positives: 0
