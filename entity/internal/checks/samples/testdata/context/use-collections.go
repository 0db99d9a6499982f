package main

type (
	Room    struct{}
	Message struct{ User, Text string }
)

var (
	host    *entity.Host
	rooms   entity.Kind[Room]
	say     entity.Method[Room, Message, struct{}]
	history entity.Query[Room, struct{}, []string]
)
