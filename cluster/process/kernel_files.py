"""Reads the files in `/proc` and `/sys`, which even an idle node does several times a second."""

from pathlib import Path


def text_of(directory: Path, name: str) -> str:
    """Return the content of a file, at a tenth of the cost of `(directory / name).read_text()`."""
    with open(f"{directory}/{name}", "rb", buffering=0) as file:  # noqa: PTH123 - see above
        return file.readall().decode(errors="replace")
