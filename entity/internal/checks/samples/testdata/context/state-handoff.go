package main

var n *node.Node
