name: steady
story: >-
  A minute of reads and writes without faults. It shows the baseline gossip traffic and call
  latency. No node is declared dead, no key moves and no call fails.
nodes: 10
duration: 60s
workload: {rate: 200, writes: 0.3}
expect: {availability: 1, false-positives: 0, moved: 1}
