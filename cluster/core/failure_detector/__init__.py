"""The failure detector's core: SWIM with Lifeguard. The entry point is `detector`."""
