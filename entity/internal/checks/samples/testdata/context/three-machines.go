package main

import (
	"context"
	"os"

	"github.com/meshnode/meshnode/node/client"
)

var ctx context.Context
