"""The measurements of the benchmark, one module for each of its options."""
