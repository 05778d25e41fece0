"""The Redis ports, and the ordered databases behind them.

`port` reads and answers commands, `ordered` is the actor for ordered databases, and `core` has the
pure logic of both. `channels` implements PUBLISH and SUBSCRIBE, and `topics` lets management read
and import ordered databases. The store never imports this package.
"""
