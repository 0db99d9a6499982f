"""Errors, JSON and the codecs of type hints, which all other packages use."""
