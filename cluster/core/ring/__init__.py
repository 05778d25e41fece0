"""The ring model shared by actors and clients: members, partition owners and change plans."""
