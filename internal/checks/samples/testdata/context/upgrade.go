package main

import "github.com/meshnode/meshnode/admin"

var (
	ctx context.Context
	n   *node.Node
)
