"""Random faults that a log has to survive without losing a commit."""

from chaos._selftest.explore.log_disk import loaded
from tests.core.log.kit.world import DATABASE


def is_outdated(world, name):
    """Whether the disk of every other owner shows that a node's backup lacks commits."""
    others = [world.disks[x].get(DATABASE, []) for x in world.owners.everyone if x != name]
    last = loaded(world.backups.get(name, [])).last
    return name in world.backups and all(last < loaded(each).applied for each in others)


def disturb(world):
    """Draw a fault. An owner loses its copy only while all others have theirs."""
    rng, owners = world.rng, world.owners
    name, dice = rng.choice(world.names), rng.random()
    may_forget = len(owners.current) > 1 and all(map(world.is_caught_up, owners.everyone))
    if dice < 0.03:
        world.restart(name)
    elif dice < 0.07:
        world.still_until[name] = world.now + rng.uniform(0, 15)
    elif dice < 0.11 and world.has_disks:
        for each in rng.choice([[name], [name], world.names]):
            world.cut_power(each)
    elif dice < 0.17 and may_forget:
        world.lose_disk(name)
    elif dice < 0.35 and may_forget and name in owners.current and is_outdated(world, name):
        world.restore(name)
        leader = rng.choice([each for each in owners.current if each != name] or [name])
        world.displace(name, leader)
    elif 0.35 < dice < 0.45 and world.has_disks:
        for each in world.names:
            world.back_up(each)
    elif 0.45 < dice < (0.6 if world.broken_links else 0.49):
        world.toggle_link(*sorted(next(iter(world.broken_links), rng.sample(world.names, 2))))
    elif owners.current == owners.target:
        if dice > 0.95 and len({*world.views.values()}) == 1:
            target = rng.sample(world.names, len(owners.current))
            world.use_owners(owners.current, tuple(target))
    elif all(map(world.is_caught_up, owners.target)):
        world.use_owners(owners.target, owners.target)
        for each in sorted({*owners.current} - {*owners.target}):
            if dice < 0.5 and (may_forget or len(owners.current) == 1):
                world.lose_disk(each)
                break
