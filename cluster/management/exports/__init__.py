"""The files of `hypercache export`: their format, and how compressed ones are read."""
