"""The hint queue: the actor that keeps and replays hints. Its rules are in `core.hint_queue`."""
