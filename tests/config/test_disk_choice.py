"""A node serves ordered databases only with a disk, or if its operator has chosen to have none."""

import pytest

from cluster.config import load
from cluster.errors import ConfigError

ORDERED = ["--resp-ordered", "7000"]
IMAGE = {"HYPERCACHE_DEFAULT_DATA_DIR": "/image"}


@pytest.fixture(params=["flag", "variable", "file"])
def load_with(request, tmp_path):
    """Return `load`, with one more option that comes from each kind of source."""

    def loaded(key, text, arguments=(), environment=()):
        arguments, environment = [*arguments], dict(environment)
        if request.param == "flag":
            arguments += [f"--{key}"] if key == "memory_only" else [f"--{key}", text]
        elif request.param == "variable":
            environment[f"HYPERCACHE_{key.upper()}"] = text
        else:
            (file := tmp_path / "node.toml").write_text(f'{key} = "{text}"')
            arguments += ["--config", str(file)]
        return load(arguments, environment)

    return loaded


def test_the_ordered_port_is_refused_without_a_choice(load_with):
    with pytest.raises(ConfigError, match=r"^--resp-ordered: .*--data-dir.*--memory-only"):
        load_with("resp_ordered", "7000").for_deployment()


@pytest.mark.parametrize("choice", [("data_dir", "/data"), ("memory_only", "true")])
def test_either_choice_opens_the_ordered_databases(load_with, choice):
    assert not load_with(*choice, ORDERED).for_deployment().refuses_ordered


def test_the_cache_port_opens_without_a_choice_but_not_its_ordered_databases():
    assert load(["--resp", "7000"], {}).for_deployment().refuses_ordered


def test_both_choices_together_are_refused(load_with):
    with pytest.raises(ConfigError, match="--memory-only: --data-dir is set to '/data'"):
        load_with("memory_only", "true", ["--data-dir", "/data"])


def test_any_choice_overrides_the_default_directory(load_with):
    assert load(ORDERED, IMAGE).for_deployment().data_dir == "/image"
    assert load_with("data_dir", "/data", environment=IMAGE).data_dir == "/data"
    assert load_with("memory_only", "true", environment=IMAGE).data_dir is None
