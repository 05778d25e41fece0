"""How commands reach the records of their keys. `store` is the way in; it uses the others."""
