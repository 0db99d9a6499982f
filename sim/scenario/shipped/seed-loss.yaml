name: seed-loss
story: >-
  The only seed fails. Running nodes continue, but one that restarts cannot use the seed until it
  returns at the same address. The cluster must then converge.
nodes: 6
seeds: 1
duration: 120s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: power-off, nodes: first, for: 40s}
  - {at: 25s, do: restart, nodes: last}
expect: {availability: 0.9}
