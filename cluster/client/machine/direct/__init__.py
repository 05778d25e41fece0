"""The direct path, on which a client contacts a key's owners without a coordinator.

Each module imports only those listed below it:

    path             sends rounds and tracks them until they finish
    unsent           batches keys into rounds
    outcomes         completes a key, or hands it over to a coordinator
    choice           decides which operations take the direct path
    owners           chooses the owners to ask
    rounds           the requests of a round, and the tally of its answers
    cluster_clock    follows the nodes' clocks to stamp writes

`polls` is independent of these modules: it sends the polls of a shared near cache to the replicas.
"""
