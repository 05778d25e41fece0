"""Huey: results, pipelines, schedules, revoking, locks, and priorities."""

from given import PATIENCE_S, URL, start
from huey import PriorityRedisHuey, RedisHuey

huey = RedisHuey("plain", url=URL)
ranked = PriorityRedisHuey("ranked", url=URL)
WAIT = {"blocking": True, "timeout": PATIENCE_S}


@huey.task()
def add(x, y):
    return x + y


@huey.task()
@huey.lock_task("report")
def report():
    return "done"


@ranked.task()
def take_turn():
    return ranked.storage.conn.incr("turn")


def main():
    revoked = add(0, 0)
    revoked.revoke()
    turns = [take_turn(priority=priority) for priority in (1, 9, 5)]
    consumer = ("-m", "huey.bin.huey_consumer")
    start(1, *consumer, "with_huey.huey", "--workers", "2")
    start(2, *consumer, "with_huey.huey")
    start(2, *consumer, "with_huey.ranked")
    assert add.map([(n, n) for n in range(50)]).get(**WAIT) == [*range(0, 100, 2)]
    assert huey.enqueue(add.s(1, 2).then(add, 3)).get(**WAIT) == [3, 6]
    assert add.schedule((3, 4), delay=1).get(**WAIT) == 7
    assert report().get(**WAIT) == "done"
    assert [each.get(**WAIT) for each in turns] == [3, 1, 2]
    assert (revoked.get(), huey.pending_count(), huey.scheduled_count()) == (None, 0, 0)
