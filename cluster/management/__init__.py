"""The management wing: what people and their tools use to watch and steer a cluster.

Neither the store nor the Redis wing imports this package. `control` answers the control topics,
`http` is the port for HTTP (which also serves keys) with the console, and `diagnosis` has the
checks of `hypercache doctor`.
"""
