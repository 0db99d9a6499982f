name: late-damping
story: >-
  A node drops one of two others while it is frozen. When it wakes up, it must not damp that one
  for a return that is long past.
seed: 9016098
nodes: 3
profile: local
duration: 20.912s
partitions: 1024
timeline:
  - at: 3.578s
    do: pause
    nodes: 1
    for: 5.307s
  - at: 13.167s
    do: pause
    nodes: 0
    for: 5.745s
  - at: 12.522s
    do: crash
    nodes: 1
    for: 3.286s
expect:
  false-positives: 0
