"""Runs unchanged application code as simulated processes.

supervisor     starts, kills and restarts the workers of a world
process        a group of tasks that can be paused and killed
threads        runs blocking code in threads, one at a time
patches        redirects randomness and trio's threads while a simulation runs
swaps          prepares patches once, and applies them for each run
in_place       replaces C functions, including stored references to them
private_names  the private names of other projects, and the check that they exist
clocks         gives workers, the scenario and fixtures one clock
signals        gives each process its own signal handlers and alarm
exits          runs or drops the exit handlers and finalizers of a process
process_globals gives each process its own values of a library's globals
watchdog       interrupts code that never gives control back

Fault points and reports:
points         the places in application code where faults can strike
calls          makes any call a fault point
origins        continues a stack across tasks and executors
descriptions   describes requests, queries and results

The boundary:
boundary       decides what may leave the simulation
connections    leads connections to a declared service, the simulated Redis or an error
host_patches   patches that apply to fixtures too
databases      the addresses of databases
escapes        what `boundary` reports

Threads:
concurrency    runs the threads that workers start
locks          simulates locks, semaphores and queues
pools          gives each worker its own copy of a thread pool
waits          lets threads wait for each other, and detects deadlocks
world_calls    lets a worker's threads call the world
green_threads  reports gevent and eventlet

asyncio:
event_loops    gives workers simulated asyncio loops, and refuses others
loop           the simulated loop: task order, unretrieved exceptions, cleanup
loop_selector  waits in virtual time, and polls real sockets
loop_bridge    lets asyncio code wait for trio functions
asyncio_locks  gives each worker its own state of the locks of asyncio, trio and anyio

Clients and databases:
clients        gives each process its own clients, on the simulated network
asyncio_client does the same for the asyncio client
redis          the simulated Redis, and its clients
celery         separates the state of Celery's workers, and makes their ids repeatable
django         schedules ORM queries, and rolls back the transactions of killed processes
sqlalchemy     does the same for SQLAlchemy, and gives each worker its own pool
statements     makes statements fault points, and simulates the lock waits of SQLite
postgres       simulates lock waits and deadlocks
"""
