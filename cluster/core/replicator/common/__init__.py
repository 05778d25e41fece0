"""Small things that several parts of a coordinator use; each part takes only those it needs."""
