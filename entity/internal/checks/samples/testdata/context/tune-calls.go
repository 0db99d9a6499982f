package main

var (
	ctx context.Context
	n   *node.Node
)
