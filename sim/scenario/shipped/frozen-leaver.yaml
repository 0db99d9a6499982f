name: frozen-leaver
story: >-
  A machine is frozen and isolated until gossip forgets it. Meanwhile another member leaves. When
  the machine resumes, its stale member list must not make the departed member an owner again.
nodes: 10
duration: 240s
workload: {rate: 20, writes: 0.3}
timeline:
  - {at: 10s, do: pause, nodes: last, for: 170s}
  - {at: 10s, do: isolate, nodes: last, for: 169s}
  - {at: 100s, do: stop, nodes: 8}
expect: {availability: 0.9, converge: 10s}
