package main

import (
	"net"
	"net/http"
	"os"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/transport"
)

var (
	n           *node.Node
	credentials *transport.TLS
	key         []byte
	logger      zerolog.Logger
	server      *http.Server
)
