"""The journal actor, which saves a node's records to disk and loads them at startup."""
