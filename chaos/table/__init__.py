"""The table of illnesses: one node is sick for many minutes, beside a second event.

A row is one of `illnesses`, a column one of `second_events`, and `cells` gives each pair its
cluster. `play` plays a cell in the simulated world, with the released times and small sizes. A
`case` is the state of that run: which node is sick, and which nodes count as healthy. The `load`
calls all the time, and `chaos.checkers.usefulness.sick_node` judges the calls that fail.
"""
