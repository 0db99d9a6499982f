name: seeds-together
story: The only seed restarts together with another node. The two must not begin a second cluster.
nodes: 5
duration: 15s
partitions: 256
join: first
seeds: 1
timeline:
  - {at: 5s, do: restart, nodes: 0-1}
