"""channels_redis, with both of its layers: messages to one channel and to groups."""

import asyncio

from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from given import PATIENCE_S, URLS


async def chat(kind):
    sender, *layers = (kind(hosts=[url]) for url in URLS)
    members = [(layer, await layer.new_channel()) for layer in layers for _ in range(2)]
    for layer, channel in members:
        await layer.group_add("room", channel)

    async def hear(layer, channel):
        return [(await layer.receive(channel))["n"] for _ in range(20)]

    async with asyncio.timeout(PATIENCE_S):
        heard = asyncio.gather(*(hear(*each) for each in members))
        await asyncio.sleep(1)  # the second layer does not wait until it has subscribed
        for n in range(20):
            await sender.group_send("room", {"type": "chat.message", "n": n})
        assert await heard == [[*range(20)]] * len(members)
        layer, channel = members[0]
        await layer.group_discard("room", channel)
        await asyncio.sleep(1)
        await sender.group_send("room", {"type": "for.others"})
        await sender.send(channel, {"type": "for.you"})
        assert await layer.receive(channel) == {"type": "for.you"}
        for each in (sender, *layers):
            await each.flush()


def main():
    for kind in (RedisChannelLayer, RedisPubSubChannelLayer):
        asyncio.run(chat(kind))
