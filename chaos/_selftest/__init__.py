"""Tools that test HyperCache itself. Skip this package if you only test your own application.

`swarm` runs random fault plans, `failure_matrix` combines lasting failures with second events, and
`explore` searches for races. The checkers in `availability` judge the first two.
"""
