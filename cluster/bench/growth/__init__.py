"""`--growth`: measures the cost per key as the cluster grows.

`real` compares node processes with Redis Cluster (`redis_cluster`), using `redis_client` to load
both. `simulated` counts work in clusters that are too large to run on one machine. `curves` checks
the costs against their bounds, `picture` and `page` render them for the manual, and `command`
defines the options.
"""
