package main

import "github.com/meshnode/meshnode/telemetry"
