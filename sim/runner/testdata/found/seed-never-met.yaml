name: seed-never-met
story: >-
  The first node has no seeds. The others restart while it is away, and know it only as a seed.
seed: 9028004
nodes: 3
duration: 14.116s
partitions: 1024
join: first
timeline:
  - at: 7.108s
    do: move
    nodes: 1
  - at: 1s
    do: stop
    nodes: 0
    for: 11.116s
  - at: 6.662s
    do: power-off
    nodes: 2
    for: 2.156s
expect:
  false-positives: 0
