"""The options for memory, beside the limit of a container."""

import pytest

from cluster.config import load
from cluster.errors import ConfigError

MIB = 1 << 20


def loaded(line):
    """Return the options of this command line in a container of 500 MiB."""
    return load(line.split(), {}, container_bytes=500 * MIB)


@pytest.mark.parametrize(
    ("line", "memory_mib", "hints_mib"),
    [
        ("", 0, 256),
        ("--eviction none", 0, 256),
        ("--eviction lfu", 200, 41),
        ("--eviction lfu --memory-max 0", 0, 256),
        ("--memory-max 16MiB", 16, 18),
        ("--memory-max 16MiB --hint-bytes-max 256MiB", 16, 256),
        ("--memory-max 8GiB", 8192, 256),
    ],
)
def test_limits_that_are_not_given_are_derived(line, memory_mib, hints_mib):
    config = loaded(line)
    assert (config.memory_max_bytes, config.hint_bytes_max) == (memory_mib * MIB, hints_mib * MIB)


@pytest.mark.parametrize(
    ("line", "expected_mib"),
    [
        ("--eviction lfu", [16, 200, 600]),
        ("--eviction lfu --memory-max 200MiB", [200, 200, 200]),
        ("", [0, 0, 0]),
    ],
)
def test_only_a_derived_limit_follows_the_container(line, expected_mib):
    config = loaded(line)
    assert [config.memory_max_in(each * MIB) // MIB for each in (100, 500, 1100)] == expected_mib


def test_a_file_cannot_call_a_limit_derived(tmp_path):
    (tmp_path / "node.toml").write_text("is_memory_max_derived = true")
    with pytest.raises(ConfigError, match="unknown key"):
        loaded(f"--config {tmp_path / 'node.toml'}")


def test_a_limit_that_is_missing_or_too_high_gets_a_warning_with_the_remedy():
    def warning(line, *, is_machine=False):
        return loaded(line).memory_limit_warning("the limit", 500 * MIB, is_machine=is_machine)

    assert warning("--memory-max 200MiB") == warning("", is_machine=True) == ""
    assert "no --memory-max: writes are refused" in warning("")
    assert warning("--memory-max 201MiB") == (
        "--memory-max needs 502 MiB, and the limit is 500 MiB: the node may be killed when it "
        "fills up; set --memory-max 200MiB, or give it more memory"
    )
