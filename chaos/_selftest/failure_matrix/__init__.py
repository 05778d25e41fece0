"""The failure matrix: a long-lasting failure of one node, combined with a second event.

The rows are in `failures` and the columns in `second_events`; `cells` configures a cluster for
each pair. `play` simulates one cell with the default timeouts and small sizes, while `case` tracks
which node has failed and which are healthy. The `load` runs throughout, and
`chaos._selftest.availability.sick_node` decides whether its failed calls were avoidable.
`queue_rows` adds the rows of a queue under finite resources.
"""
