"""The hint queue: the actor that keeps and replays hints. Its logic is in `core.hint_queue`."""
