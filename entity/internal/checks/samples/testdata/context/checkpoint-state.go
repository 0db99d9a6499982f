package main

type state struct{}

type service struct {
	load      func(ctx context.Context, partition uint32) error
	keepNewer func(partition uint32, arrived *state)
}
