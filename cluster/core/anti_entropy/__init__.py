"""The rules of anti-entropy: when to compare replicas with other owners, and what to repair."""
