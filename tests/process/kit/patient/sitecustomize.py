"""Gives programs of the manual the long timeouts of tests, for busy machines.

Python imports this file before such a program, without changes to the program, if this directory
is in PYTHONPATH.
"""

from cluster.client import asyncio, blocking, trio
from cluster.client.limiting import RateLimit

PATIENCE_S = 180.0

for made in (asyncio.connect, blocking.connect, trio.connect, RateLimit.__init__):
    made.__kwdefaults__["timeout"] = PATIENCE_S
