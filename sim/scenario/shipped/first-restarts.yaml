name: first-restarts
story: >-
  The first node has no seeds. It restarts immediately after a kill, again after being declared
  dead, and again after a leave. Each time it must rejoin within seconds, and never serve all keys
  alone. Flap damping applies from its second return.
nodes: 5
join: first
duration: 170s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: restart, nodes: first}
  - {at: 40s, do: crash, nodes: first, for: 30s}
  - {at: 110s, do: stop, nodes: first, for: 20s}
expect: {availability: 0.99, converge: 14s}
