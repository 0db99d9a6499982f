package main

var (
	ctx  context.Context
	n    *node.Node
	mu   sync.Mutex
	hits map[string]int
)
