"""Message delivery: references, mailboxes, replies and dead letters."""
