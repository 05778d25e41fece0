"""The file format of `hypercache export`, and the reading of compressed exports."""
