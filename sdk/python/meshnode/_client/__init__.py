"""Calls entities and workflows through a node's HTTP API."""
