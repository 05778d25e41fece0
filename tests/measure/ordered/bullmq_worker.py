"""A worker of BullMQ that calls only its largest script, which ends a job and takes the next.

    python bullmq_worker.py LEADER OTHER JOBS

It adds the jobs at the leader's address. For each line of input it then ends `JOBS_A_SLICE` of them
at the other address, and prints that number.
"""

import asyncio
import sys

JOBS_A_SLICE = 40
"""Fewer than the commits after which a leader hands over to the node that has sent them all."""
QUEUE = "jobs"
TOKEN = "worker"


async def work(leader, other, jobs):
    from bullmq import Queue, Worker  # noqa: PLC0415 - only this process has the package

    queue = Queue(QUEUE, {"connection": f"redis://{leader}/0"})
    await queue.addBulk([{"name": "empty", "data": {}} for _ in range(int(jobs) + 1)])
    worker = Worker(QUEUE, None, {"connection": f"redis://{other}/0", "lockDuration": 600_000})
    job = await worker.getNextJob(TOKEN)
    for _line in sys.stdin:
        await queue.add("keeps the leader in its place", {})
        for _ in range(JOBS_A_SLICE):
            following = await worker.scripts.moveToCompleted(job, None, False, TOKEN)
            job = await worker.nextJobFromJobData(*following, TOKEN)
        print(JOBS_A_SLICE, flush=True)  # noqa: T201 - its output


if __name__ == "__main__":
    asyncio.run(work(*sys.argv[1:]))
