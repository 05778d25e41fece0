"""The ring keeper's core: tracks the current ring and agrees with other nodes on the next one."""
