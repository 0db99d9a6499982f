// Command meshnode runs a node of the mesh, and queries and uses running nodes.
//
//	meshnode run         runs one node until it is told to stop
//	meshnode dev         runs a cluster of processes on this machine
//	meshnode sim         runs a whole mesh in virtual time, with faults
//	meshnode members     lists the members that a node knows
//	meshnode health      says by its exit status whether a node is healthy
//	meshnode owner       shows who owns keys
//	meshnode explain     asks every member where a key belongs
//	meshnode ring        shows how keys are divided, and what the last changes moved
//	meshnode methods     lists the methods of the mesh, and who serves them
//	meshnode call        calls a method, JSON in and JSON out
//	meshnode route       routes every line of a file as a key
//	meshnode outbox      shows durable calls, and decides about dead letters
//	meshnode stats       shows what a node has counted
//	meshnode leave       makes a node leave
//	meshnode cert        makes certificates for TLS
//	meshnode keygen      makes a gossip key
//	meshnode version     prints the version
//	meshnode completion  prints completions for shells
//
// The commands that run and query nodes use package node, so a program that embeds a node can do
// the same. They connect to any node's port and speak the mesh protocol itself.
//
// # Flags and environment
//
// Every flag has an environment variable: --gossip-key is MESHNODE_GOSSIP_KEY. A flag on the
// command line takes precedence. An empty variable counts as unset.
//
// # Failures
//
// The exit status is 0 for success, 1 for a failure and 2 for an invalid command line. It is 130 if
// a second signal ends the program before it has stopped gracefully after the first. A failure is
// one line on stderr or, with -o json, {"error":{"code":"NotFound","message":"..."}}. The code is
// one of package rpc's. The errors of call also have "not_executed".
package main
