"""The background threads of a blocking client."""

import threading
import weakref

from cluster.client.drivers.background import Background


def test_a_signal_handler_can_close_the_client_while_a_thread_is_registered():
    background = Background()

    class Interrupted(weakref.WeakSet):
        def add(self, item):
            background.end()  # as a signal handler would, in the same thread
            super().add(item)

    async def poll():
        pass

    background._threads = Interrupted()
    caller = threading.Thread(target=background.start_soon, args=[poll], daemon=True)
    caller.start()
    caller.join(60)
    assert not caller.is_alive()
    assert background.has_ended
