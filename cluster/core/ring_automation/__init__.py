"""Automatic ring changes: decides when to exclude (`void`) or remove absent members."""
