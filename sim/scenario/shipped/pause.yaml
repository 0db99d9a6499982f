name: pause
story: >-
  A process freezes for eight seconds, as in a VM migration, and others take over its keys. After it
  resumes, it must promptly stop serving keys that it no longer owns.
nodes: 8
duration: 90s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: pause, nodes: last, for: 8s}
expect: {availability: 0.97, false-positives: 0}
