name: many-services
story: >-
  Of seven nodes, four serve carts and five serve chat. Nodes join, crash, leave and return. Calls
  must reach only nodes that serve their service, and carts move only when a cart node changes.
nodes: 7
duration: 60s
services: {cart: 0-3, chat: 2-7}
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 5s, do: add, count: 1}
  - {at: 15s, do: crash, nodes: 2, for: 15s}
  - {at: 40s, do: stop, nodes: 6, for: 5s}
expect: {availability: 0.99, false-positives: 0}
