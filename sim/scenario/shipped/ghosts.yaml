name: ghosts
story: >-
  Sixty machines fail permanently. The remaining four are partitioned until each side forgets the
  other. After healing they must reconnect promptly, despite the many dead addresses that they
  remember.
nodes: 64
duration: 310s
workload: {rate: 20, writes: 0.3}
timeline:
  - {at: 5s, do: power-off, nodes: 4-63}
  - {at: 180s, do: partition, nodes: 2-3, to: 0-1, for: 110s}
expect: {heal: 20s}
