package main

import "github.com/meshnode/meshnode/internal/cmd/program"

func main() { program.Main(program.Extensions{}) }
