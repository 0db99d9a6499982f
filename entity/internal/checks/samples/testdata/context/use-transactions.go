package main

type Account struct{ Balance int }

var (
	host     *entity.Host
	accounts entity.Kind[Account]
	deposit  entity.Method[Account, int, int]
)
