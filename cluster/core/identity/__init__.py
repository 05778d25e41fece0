"""Access control logic: identities, credentials, permissions, limits and fair scheduling."""
