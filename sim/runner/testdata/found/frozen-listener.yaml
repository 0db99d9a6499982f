name: frozen-listener
story: "The first node comes back without seeds, and is frozen while it listens. It founded a cluster although signs were waiting."
nodes: 3
profile: local
duration: 12s
partitions: 1024
join: first
timeline:
  - {at: 1s, do: crash, nodes: 0, for: 4s}
  - {at: 5.002s, do: pause, nodes: 0, for: 3s}
