name: lossy-wan
story: >-
  Three zones have 40 to 90 ms of latency with a heavy tail, and 1 % packet loss. One zone is
  isolated for 30 s. With the wan profile, loss alone should not get a node declared dead.
nodes: 9
profile: wan
zones: [us, eu, ap]
duration: 240s
links:
  - {from: "zone:us", to: "zone:eu", link: {latency: pareto 40ms 12, loss: 0.01}}
  - {from: "zone:us", to: "zone:ap", link: {latency: pareto 90ms 12, loss: 0.01}}
  - {from: "zone:eu", to: "zone:ap", link: {latency: pareto 70ms 12, loss: 0.01}}
workload: {rate: 100, writes: 0.3, timeout: 3s}
timeline:
  - {at: 30s, do: partition, nodes: "zone:ap", for: 30s}
expect: {availability: 0.9, false-positives: 0}
