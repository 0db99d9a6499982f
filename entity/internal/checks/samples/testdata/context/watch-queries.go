package main

var (
	ctx context.Context
	n   *node.Node
	Get entity.Query[struct{}, struct{}, int]
)
