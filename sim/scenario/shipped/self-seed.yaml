name: self-seed
story: >-
  The seed is one DNS name for all nodes, as with a headless service, so each node also finds
  itself. They must form one cluster, also after restarts and address changes.
nodes: 6
join: name
stagger: 1ms
duration: 160s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: restart, nodes: 2}
  - {at: 40s, do: move, nodes: last}
  - {at: 90s, do: restart, nodes: all}
expect: {availability: 0.95, converge: 30s}
