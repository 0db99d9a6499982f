package main

var (
	ctx    context.Context
	client rpc.Caller
	Signup workflow.Workflow[string, struct{}]
	signup func(*workflow.Run, string) (struct{}, error)
)
