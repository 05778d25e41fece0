"""Decides which absent members to make void or to remove, for the actors that tend the ring."""
