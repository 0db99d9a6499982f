package main

var host *entity.Host
