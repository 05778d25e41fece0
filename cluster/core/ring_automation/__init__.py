"""The logic of the ring tenders, which decide when to exclude (`void`) or remove absent members."""
