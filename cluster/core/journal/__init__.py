"""The core of the journal, from which a node reloads its data after a restart.

`frames` defines the file format, and `replay` rebuilds the table from the files. `upkeep` decides
when to compact the journal, and `storage.unsaved` supplies the changes to save.
"""
