"""The ring that actors and clients share: its members, their partitions, and plans for changes."""
