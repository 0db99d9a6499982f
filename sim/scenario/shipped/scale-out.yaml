name: scale-out
story: >-
  A cluster grows from 10 to 100 nodes, one every 200 ms. While the tables differ, calls follow
  redirects. No call should fail.
nodes: 10
duration: 60s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 5s, do: add, count: 90, each: 200ms}
expect: {availability: 0.999, false-positives: 0}
