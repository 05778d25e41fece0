"""The actors that connect to other nodes: `peers`, one link per peer, and two that find seeds."""
