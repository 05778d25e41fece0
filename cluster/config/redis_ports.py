"""The two ports for clients of Redis, which differ only in how they number the databases."""

from enum import StrEnum

from cluster.core.reserved_keys import DATABASES


class PortKind(StrEnum):
    """A port for clients of Redis, by the name of its option and of its field in the status."""

    ALL = "resp"
    ORDERED = "resp_ordered"

    @property
    def flag(self) -> str:
        """The flag that opens it."""
        return "--" + self.replace("_", "-")

    @property
    def databases(self) -> range:
        """The databases of the cluster that its clients select by 0, 1 and so on."""
        return DATABASES if self is PortKind.ORDERED else range(DATABASES.stop)
