"""What a node records about itself: metrics, spans, events and samples."""
