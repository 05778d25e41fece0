"""Access control logic: identities, credentials and permissions."""
