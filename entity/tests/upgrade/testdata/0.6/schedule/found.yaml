test: TestNodeKeepsItsProcess
failure: "simcase_test.go:18: the second node has restarted"
seed: 5
nodes: 3
duration: 1m0s
timeline:
  - {at: 1s, do: crash, nodes: 1, for: 8.691s}
