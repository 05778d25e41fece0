"""Access control: identities, their permissions, limits and turns, credentials, failed attempts."""
