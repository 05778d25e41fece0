"""Runs unchanged application code as simulated processes.

supervisor   starts, kills and restarts the workers of a world
boundary     detects real connections, subprocesses and threads
clients      gives each process its own clients, on the simulated network
clocks       gives workers, the scenario and fixtures one clock
descriptions describes requests, queries and results for reports
django       schedules ORM queries, and rolls back the transactions of killed processes
escapes      what `boundary` reports
in_place     replaces C functions, including stored references to them
postgres     simulates lock waits and deadlocks
patches      redirects randomness and threads while a simulation runs
threads      runs blocking code in threads, one at a time
process      a group of tasks that can be paused and killed
points       the places in application code where faults can strike
queries      records Django's queries for reports
redis        sends redis-py connections to a simulated Redis
signals      gives each process its own signal handlers and alarm
watchdog     interrupts code that never gives control back
"""
