"""Compressed frames: limits of their cost, and announced sizes that are not trusted."""

import contextlib
import functools
import random

import pytest
import zstandard

from actors.testing import virtual
from cluster.errors import ProtocolError
from cluster.net.compressed_connection import CompressedConnection
from cluster.wire.formats.frame_compression import COMPRESS_BYTES_MIN, FrameCompressor
from tests.cluster.kit.memory_cluster import memory_cluster

LIMIT = 100_000
TEXT = b'{"name": "Ada", "mail": "ada@example.org"} '
RNG = random.Random(1)


@pytest.fixture
def packer():
    return FrameCompressor(LIMIT)


def test_text_becomes_smaller_and_comes_back(packer):
    for size in (COMPRESS_BYTES_MIN, 5_000, LIMIT):
        frame = b"\x95" + (TEXT * size)[: size - 1]
        packed = packer.compress(frame)
        assert len(packed) < size / 3
        assert packer.decompress(packed) == frame


@pytest.mark.parametrize("frame", [b"\x95" + TEXT, b"[" + RNG.randbytes(20_000), b""])
def test_a_frame_that_would_not_shrink_is_left_uncompressed(packer, frame):
    assert packer.compress(frame) is frame
    assert packer.decompress(frame) is frame


def without_size():
    return zstandard.ZstdCompressor(write_content_size=False).compress(TEXT * 100)


@functools.cache
def damaged():
    whole = zstandard.ZstdCompressor().compress(TEXT * 100)
    return {
        "cut": whole[:-3],
        "with a tail": whole + b"x",
        "twice": whole * 2,
        "head alone": whole[:4],
        "no size": without_size(),
        "too large": zstandard.ZstdCompressor().compress(bytes(LIMIT + 1)),
        "a bomb": zstandard.ZstdCompressor().compress(bytes(200_000_000)),
    }


@pytest.mark.parametrize(("what", "data"), damaged().items(), ids=damaged())
def test_a_damaged_or_oversized_compressed_frame_is_refused(packer, what, data):
    with pytest.raises(ProtocolError, match="a compressed frame"):
        packer.decompress(data)


def test_random_damage_raises_nothing_else(packer):
    rng = random.Random(2)
    whole = packer.compress(b"\x95" + TEXT * 200)
    for _ in range(3_000):
        data = bytearray(whole)
        for _ in range(rng.randint(1, 4)):
            data[rng.randrange(4, len(data))] = rng.randrange(256)
        with contextlib.suppress(ProtocolError):
            assert len(packer.decompress(bytes(data))) <= LIMIT


def counted(monkeypatch):
    """The numbers of frames that were compressed and that were not."""
    seen = {"compressed": 0, "plain": 0}
    compress = FrameCompressor.compress

    def counting(self, frame):
        packed = compress(self, frame)
        seen["plain" if packed is frame else "compressed"] += 1
        return packed

    monkeypatch.setattr(FrameCompressor, "compress", counting)
    return seen


@pytest.mark.slow
@virtual()
async def test_nodes_and_clients_pack_what_they_say_to_each_other(monkeypatch):
    seen = counted(monkeypatch)
    async with memory_cluster(3, compression="zstd") as cluster, cluster.client() as cache:
        values = {f"{number}": "text " * 1_000 for number in range(50)}
        await cache.set_many(values)
        assert await cache.get_many(list(values)) == values
    assert seen["compressed"] > 3


@pytest.mark.slow
@virtual()
async def test_a_client_that_offers_no_compression_gets_uncompressed_frames(monkeypatch):
    monkeypatch.setattr("cluster.client.drivers.client_connections.offered", lambda: "")
    monkeypatch.setattr(CompressedConnection, "__init__", None)  # must not be created
    async with memory_cluster(1, compression="zstd") as cluster, cluster.client() as cache:
        await cache.set("k", "text " * 1_000)
        assert await cache.get("k") == "text " * 1_000
