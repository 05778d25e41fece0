"""How requests reach a quorum of owners, and how the other owners get the records."""
