"""The trial of a queue on nodes whose disks, memory and links barely suffice for it.

`sizes` draws the cluster. `trial` has the load, and everything that is recorded about it. `play`
builds up a backlog, plays some `episodes`, and drains the queue. The swarm draws two episodes
for each seed, and the failure matrix has a row for each.

Nodes keep their default limits and timers. Tasks are large instead, since bytes cost the simulation
far less than messages.
"""
