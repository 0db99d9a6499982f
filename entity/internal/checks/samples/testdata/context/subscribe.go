package main

type Change struct{ Added string }

var (
	ctx    *entity.Context
	n      *node.Node
	carts  entity.Kind[struct{}]
	reload func()
)
