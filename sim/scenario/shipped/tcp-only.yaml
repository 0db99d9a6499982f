name: tcp-only
story: >-
  The network drops all UDP. Nodes join and leave, and state exchanges over TCP spread the changes.
  The tables converge, and no node is declared dead.
nodes: 6
duration: 120s
link: {no-udp: true}
workload: {rate: 100, writes: 0.3}
timeline:
  - {at: 20s, do: add, count: 1}
  - {at: 60s, do: stop, nodes: last}
expect: {availability: 0.999, converge: 10s, false-positives: 0}
