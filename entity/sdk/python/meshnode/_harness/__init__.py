"""The test's side of docs/reference/harness-protocol.md."""
