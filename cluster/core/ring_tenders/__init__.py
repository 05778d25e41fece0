"""Decides when to exclude (`void`) or remove an absent member. The ring tenders act on this."""
