"""The direct path, on which a client asks the owners of a key itself.

A module imports only modules from the lines below its own:

    path                  sends rounds, and follows them to their end
    unsent   outcomes     gathers keys in rounds | completes keys or hands them over
    choice                which operations take the direct path
    owners                which owners are asked
    rounds                the requests of a round, and the count of its answers
    cluster_clock         the clock of the nodes, and the stamps of writes

`polls` is independent of these modules: it sends the polls of a shared near cache to the replicas.
"""
