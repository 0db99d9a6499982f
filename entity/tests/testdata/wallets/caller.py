"""The twin of caller.mjs."""

import itertools
import sys
import time

from meshnode import Client

client = Client(sys.argv[1:])
for number in itertools.count(1):
    request = {"id": number, "amount": 0, "wallets": [], "delay_ms": 0}
    assert client.call("wallet.Give", "python", request, timeout=30) == number
    print("called", flush=True)
    time.sleep(0.1)
