"""A seed source: nodes find each other by the files in a folder."""

import time
from pathlib import Path

FRESH_S = 60


class FolderSeeds:
    """Each node touches a file that is named after its address."""

    def __init__(self, folder: str) -> None:
        self.folder = Path(folder)
        self.folder.mkdir(mode=0o700, exist_ok=True)

    def seeds(self, own_address: str) -> list[str]:
        """Register this node, and return all nodes that have done so in the last minute."""
        (self.folder / f"{own_address}.node").touch()
        since = time.time() - FRESH_S
        return [file.stem for file in self.folder.glob("*.node") if file.stat().st_mtime > since]
