"""Which owners of a partition may be asked, and which of their replicas vote."""
