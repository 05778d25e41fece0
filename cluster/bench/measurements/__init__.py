"""The measurements of the benchmark. `cluster.bench` lists the options that select them."""
