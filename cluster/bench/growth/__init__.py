"""What a key costs as the cluster grows: `--growth` of the benchmark.

`real` measures node processes, beside Redis Cluster (`redis_cluster`; `redis_client` is the load of
both). `simulated` counts in clusters that are too large for one machine's processes. `curves` turns
costs into curves and holds them to their bounds; `picture` and `page` put them into the manual.
`command` has the options.
"""
