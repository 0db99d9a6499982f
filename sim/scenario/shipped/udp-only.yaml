name: udp-only
story: >-
  TCP is blocked between two members and a third, but gossip over UDP works. Other members relay
  their calls, and each side reports the other as unreachable.
nodes: 6
duration: 120s
workload: {rate: 200, writes: 0.3}
timeline:
  - {at: 10s, do: link, nodes: 0-1, to: 2, link: {no-tcp: true}, for: 60s}
expect: {availability: 0.99, false-positives: 0}
