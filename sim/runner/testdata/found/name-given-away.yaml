name: name-given-away
story: >-
  A frozen node wakes up while another process has its name. It stops, and is no live node any more.
seed: 9006022
nodes: 3
profile: local
duration: 5.274s
partitions: 1024
timeline:
  - at: 3.243s
    do: impostor
    nodes: 2
  - at: 1s
    do: pause
    nodes: 2
    for: 2.274s
expect:
  false-positives: 0
