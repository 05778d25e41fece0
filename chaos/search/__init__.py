"""Searches for a seed that makes a scenario fail, then replays and shrinks the failure.

command        `python -m chaos run`
pytest_runs    `chaos.test`, together with `pytest_plugin`
fixture_guard  keeps a simulated test's fixtures away from real services
fixture_cache  the cache that they use
fixture_redis  the Redis that they use
findings       replays, shrinks and describes a failure
timeline       lists the calls and steps of a failed run
trials         runs one seed, or the systematic phase
systematic     chooses one fault for each fault point
merging        finds the fault points that are equivalent
observer       notes what one run tests
activity       derives facts from its calls, such as whether workers have raced
swallowed      finds the errors that its workers have hidden
tally          adds that up
doubts         fails a pass that has tested too little
faults         `World.random_faults`
ttls           the TTLs that those faults aim at
"""
