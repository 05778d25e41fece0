"""Evicts keys from the ordered databases that `--resp-ordered-evict` declares to be caches.

Each owner decides how large its caches may be (`shares`). Their leaders keep them within that size
(`eviction`), by deleting the least popular keys (`victims`).
"""
