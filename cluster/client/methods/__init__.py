"""The methods of `Cache`, such as get, set, add and lock, shared by all runtimes."""
