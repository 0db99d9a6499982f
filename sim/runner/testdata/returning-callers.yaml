name: mesh-282
seed: 282
nodes: 3
profile: local
duration: 29.817s
partitions: 256
join: name
link:
  latency: 2ms
services:
  cache: [1, 0, 2]
  counter: [2, 0, 1]
  feed: [0, 1, 2]
  jobs: [2, 0, 1]
  pool: 2
  register: [1, 2, 0]
  replica: [2, 0, 1]
options:
- rpc.Idempotent
- rpc.Concurrency=2
- rpc.CallPolicy.Retries=5
- rpc.CallPolicy.Backoff=1ms
- rpc.Timeout=6s
- node.Node.OnHandoff
- node.Handoff.Takeovers
- shard.Quorum=2
- node.Config.TLS
- node.Config.Calls=4
- node.Limits.Connections=4
- node.Limits.Memory=1048576
- transport.Limits.Keepalive=1s
workload:
  clients: 1
  mesh: true
  load: 0.6
  callers: 2
timeline:
- at: 3.319s
  do: isolate
  nodes: 3
  for: 3.254s
- at: 8.544s
  do: stop
  nodes: [0, 1]
  for: 1.789s
  each: 2.314s
- at: 10.743s
  do: partition
  nodes: 2
  for: 1.074s
