"""Calls entities and workflows through a node's HTTP API.

A backend's call passes through these modules:

1. `requests` waits for room in the method's window. `attempts` gives the call its id, and decides
   what follows each failure.
2. `nodes` picks the address, and `pool` its `link`: one unordered socket, which writes all calls
   of a turn of the event loop in one frame.
3. Without an open link, or if the call is large, the same `request` goes over HTTP.
"""
