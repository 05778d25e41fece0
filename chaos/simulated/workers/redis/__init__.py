"""Sends the connections of workers to a simulated Redis.

commands  parses commands and replies, and describes them as fault points
server    makes the ordered port look like a single Redis server behind TCP
sockets   the client's end of a connection
wire      turns a client's bytes into commands, and visits their fault points
streams   the socket and the asyncio transport that clients get
descriptors `select`, `poll` and `epoll` for those sockets
pools     gives each process its own pools and connections
redis_py  what else redis-py and valkey-py need
"""
