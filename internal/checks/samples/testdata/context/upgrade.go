package main

import (
	"context"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/node"
)

var (
	ctx context.Context
	n   *node.Node
)
