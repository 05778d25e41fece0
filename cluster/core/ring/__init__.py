"""The ring as all actors and clients read it: its members, their partitions, and plans."""
