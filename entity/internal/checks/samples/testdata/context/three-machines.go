package main

import (
	"os"

	"github.com/meshnode/meshnode/node/client"
)

var ctx context.Context
