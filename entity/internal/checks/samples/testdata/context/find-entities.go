package main

type Order struct{ Status string }

var (
	ctx    context.Context
	n      *node.Node
	orders entity.Kind[Order]
)
