"""The bare stack: a baseline with the same network hops as the product, but no guarantees."""
