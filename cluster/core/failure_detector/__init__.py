"""The rules of the failure detector: SWIM with Lifeguard. `detector` is the way in."""
