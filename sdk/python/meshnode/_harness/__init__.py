"""Stands in for the node in meshnode.testing."""
