"""The rules of the ring keeper: which ring is current, and how nodes agree on the next one."""
