"""How a message reaches an actor: references, mailboxes, replies and dead letters."""
