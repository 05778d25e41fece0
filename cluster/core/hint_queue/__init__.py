"""The hint queue's core: records the writes that a peer missed, and replays them."""
