"""Declares entities, and runs their handlers."""
