"""Work on registers that a node does by itself, and for which no client waits."""
