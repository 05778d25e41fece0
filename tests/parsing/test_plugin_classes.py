"""Classes that flags name: how they are written, and mistakes that keep a node from starting."""

import threading

import pytest
from loguru import logger

from cluster.assembly.wiring import plugins_of
from cluster.config import load
from cluster.errors import ConfigError
from cluster.parsing import plugin_classes

WARNED = threading.Event()


class Source:
    def __init__(self, **options):
        self.options = options

    def seeds(self, _own):
        return []


class Awaited:
    async def seeds(self, _own):
        return []


class Slow(Source):
    def __init__(self):
        assert WARNED.wait(60)


def test_options_reach_the_class_and_are_not_shown():
    config = load(["--join", "--seed-source", f"{__name__}:Source,at=a:1,b:2,key=hunter2=="], {})
    assert plugins_of(config).seed_source.options == {"at": "a:1,b:2", "key": "hunter2=="}
    assert config.as_json()["seed_source"] == f"{__name__}:Source"
    assert "hunter2" not in repr(config)


@pytest.mark.parametrize(
    ("flag", "text", "said"),
    [
        ("--transport", "unix", "names no class; write my_module:MyClass"),
        ("--transport", "a:B,c=1,c=2", "set twice"),
        ("--transport", "not_installed:B", "add its folder to PYTHONPATH"),
        ("--transport", f"{__name__}:Source", "has no method dial"),
        ("--seed-source", f"{__name__}:Missing", "cannot be instantiated: AttributeError"),
        ("--seed-source", f"{__name__}:Awaited,a=1", "cannot be instantiated: TypeError"),
        ("--seed-source", f"{__name__}:Awaited", "seeds is async"),
    ],
)
def test_a_mistake_is_named_with_its_flag(flag, text, said):
    with pytest.raises(ConfigError, match=f"^{flag}: .*{said}"):
        plugins_of(load([flag, text], {}))


def test_a_class_may_follow_a_dot():
    config = load(["--seed-source", f"{__name__}.Source,at=a.b:1"], {})
    assert plugins_of(config).seed_source.options == {"at": "a.b:1"}


def test_a_module_in_the_working_directory_gets_the_setting_that_finds_it(tmp_path, monkeypatch):
    (tmp_path / "only_here.py").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.path", [])
    with pytest.raises(ConfigError, match=r"PYTHONPATH=\.$"):
        plugins_of(load(["--transport", "only_here:B"], {}))


def test_a_constructor_that_hangs_is_named_meanwhile(monkeypatch):
    """The constructor of `Slow` returns only once the warning about it is logged."""
    monkeypatch.setattr(plugin_classes, "SLOW_S", 0.0)
    handler = logger.add(lambda line: ":Slow was not instantiated after" in line and WARNED.set())
    try:
        plugins_of(load(["--seed-source", f"{__name__}:Slow"], {}))
    finally:
        logger.remove(handler)
