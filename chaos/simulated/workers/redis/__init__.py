"""Sends the redis-py connections of workers to a simulated Redis.

commands  parses commands and replies, and describes them as fault points
server    makes the ordered port look like a single Redis server behind TCP
sockets   the socket and the asyncio transport that redis-py gets
pools     gives each process its own pools and connections
redis_py  redirects redis-py, and visits the fault points of its commands
"""
