"""Sessions of OpenAI's Agents SDK: writers at all nodes add to one conversation. No model runs."""

import asyncio

from agents import set_tracing_disabled
from agents.extensions.memory import RedisSession
from given import URLS

TURNS = 10


async def write(session, writer):
    for turn in range(TURNS):
        text = f"{writer} {turn}"
        await session.add_items([{"role": role, "content": text} for role in ("user", "assistant")])


async def talk():
    sessions = [RedisSession.from_url("chat", url=url, ttl=600) for url in URLS * 2]
    await asyncio.gather(*(write(each, writer) for writer, each in enumerate(sessions)))
    texts = [each["content"] for each in await sessions[0].get_items()]
    assert texts[::2] == texts[1::2]
    for writer in range(len(sessions)):
        own = [text for text in texts[::2] if text.startswith(f"{writer} ")]
        assert own == [f"{writer} {turn}" for turn in range(TURNS)]
    assert (await sessions[1].pop_item())["content"] == texts[-1]
    assert [each["content"] for each in await sessions[2].get_items(limit=2)] == texts[-3:-1]
    await sessions[1].clear_session()
    assert await sessions[0].get_items() == []
    for each in sessions:
        await each.close()


def main():
    set_tracing_disabled(True)
    asyncio.run(talk())
