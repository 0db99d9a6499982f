name: crash-third
story: >-
  A third of the machines lose power at once, without resetting their connections. Keys that lose
  the owner and both fallback owners are unavailable until gossip detects the failures.
nodes: 12
duration: 90s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: power-off, nodes: 1/3}
expect: {availability: 0.85}
