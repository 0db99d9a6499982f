"""Declares workflows, and runs their functions."""
