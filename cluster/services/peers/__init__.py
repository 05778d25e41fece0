"""The actors that connect to other nodes: `peers`, a link for each peer, and two for seeds."""
