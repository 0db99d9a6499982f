package main

type Chat struct{ Turns int }

var (
	ctx   context.Context
	n     *node.Node
	host  *entity.Host
	chats entity.Kind[Chat]
)
